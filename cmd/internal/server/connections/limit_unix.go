//go:build unix

package connections

import "syscall"

// FilesMax returns the process's limit of open files. The Go runtime raises it to the hard limit at startup.
func FilesMax() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return unlimited
	}
	return int(min(uint64(limit.Cur), unlimited))
}
