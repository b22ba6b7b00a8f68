//go:build cgo && linux

package malloc

// void skerry_trim(void);
import "C"

// Trim returns the allocator's free pages to the system.
func Trim() { C.skerry_trim() }
