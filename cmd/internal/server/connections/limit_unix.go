//go:build unix

package connections

import "syscall"

// FilesMax is the process's limit of open files. Go has raised it as far as the system lets
// it when the process began.
func FilesMax() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return unlimited
	}
	return int(min(uint64(limit.Cur), unlimited))
}
