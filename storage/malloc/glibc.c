//go:build cgo && linux

#include <malloc.h>
#include <stdlib.h>

// one_arena runs before any thread starts, because an arena that already exists would stay in use.
__attribute__((constructor)) static void one_arena(void) {
#ifdef __GLIBC__
	if (getenv("MALLOC_ARENA_MAX") == NULL) {
		mallopt(M_ARENA_MAX, 1);
	}
#endif
}
