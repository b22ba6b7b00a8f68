package disk

import (
	"cmp"
	"os"
	"syscall"
)

// space returns the free and total bytes of a disk. Blocks that are reserved for root count as used.
func space(directory string) (free, total uint64, err error) {
	var stat syscall.Statfs_t
	for {
		switch err := syscall.Statfs(directory, &stat); err {
		case nil:
			block := uint64(stat.Frsize)
			block = cmp.Or(block, uint64(stat.Bsize))
			return stat.Bavail * block, stat.Blocks * block, nil
		case syscall.EINTR:
		default:
			return 0, 0, &os.PathError{Op: "statfs", Path: directory, Err: err}
		}
	}
}
