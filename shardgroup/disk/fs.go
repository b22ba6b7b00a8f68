package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ProbeFile is the name of the file that probes write into a watched directory.
// It is removed when the watchdog is closed, and may be left after a crash.
const ProbeFile = ".disk-probe"

// FS is the watchdog's interface to the file system. One Probe and one Space call per directory may run concurrently, and both
// may hang forever.
type FS interface {
	// Probe writes a few bytes into the directory and syncs them. An error that wraps syscall.ENOSPC or EDQUOT means that the disk
	// is full. EMFILE, ENFILE, ENOMEM, EINTR and EAGAIN mean that the probe could not run. Any other error means that the disk has
	// failed.
	Probe(directory string) error
	// Space returns the bytes that may still be used, and the disk's size. An error
	// that wraps errors.ErrUnsupported means that the system cannot tell.
	Space(directory string) (free, total uint64, err error)
	// Clean removes the file that Probe wrote.
	Clean(directory string) error
}

// errNoInodes comes with valid results of Space, if the disk has too few inodes left.
var errNoInodes = errors.New("the disk has run out of inodes")

type systemFS struct{}

// Probe reopens the file each time, because writes to an open file would not reveal that its directory or mount is gone. It
// overwrites the same disk block, which needs no new space on most file systems. The sync still has to reach the disk, because
// the file's content and modification time have changed.
func (systemFS) Probe(directory string) error {
	file, err := os.OpenFile(filepath.Join(directory, ProbeFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte(time.Now().UTC().Format("2006-01-02T15:04:05.000000000Z\n")), 0)
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

func (systemFS) Space(directory string) (free, total uint64, err error) { return space(directory) }

func (systemFS) Clean(directory string) error {
	err := os.Remove(filepath.Join(directory, ProbeFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
