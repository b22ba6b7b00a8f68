package disk

import (
	"cmp"
	"os"
	"syscall"
)

// inodesLeast is the number of free inodes below which a disk counts as full. The stores need some to finish their work.
const inodesLeast = 256

// space returns the free and total bytes of a disk. Blocks that are reserved for root count as used.
func space(directory string) (free, total uint64, err error) {
	var stat syscall.Statfs_t
	for {
		switch err = syscall.Statfs(directory, &stat); err {
		case nil:
			block := cmp.Or(uint64(stat.Frsize), uint64(stat.Bsize))
			if stat.Files > 0 && stat.Ffree < inodesLeast { // Some file systems have no fixed number of inodes.
				err = errNoInodes
			}
			return stat.Bavail * block, stat.Blocks * block, err
		case syscall.EINTR:
		default:
			return 0, 0, &os.PathError{Op: "statfs", Path: directory, Err: err}
		}
	}
}
