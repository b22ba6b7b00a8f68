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

// free returns only the end of the heap to the system, and one cached block there holds all free memory below it.
void skerry_trim(void) {
#ifdef __GLIBC__
	malloc_trim(0);
#endif
}
