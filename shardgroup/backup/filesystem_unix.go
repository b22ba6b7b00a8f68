//go:build unix

package backup

import "syscall"

// sameFileSystem reports whether both paths are known to be on one file system.
func sameFileSystem(a, b string) bool {
	var first, second syscall.Stat_t
	return syscall.Stat(a, &first) == nil && syscall.Stat(b, &second) == nil && first.Dev == second.Dev
}
