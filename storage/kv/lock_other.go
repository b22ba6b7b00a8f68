//go:build !unix

package kv

import (
	"errors"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tryLock takes the lock with the file system's own Lock method.
func tryLock(vfsys vfs.FS, path string) (io.Closer, error) { return vfsys.Lock(path) }

// tryLockShared takes an exclusive lock, because this platform has no shared locks.
func tryLockShared(vfsys vfs.FS, path string) (io.Closer, error) { return lockExisting(vfsys, path) }

// isLocked guesses whether err means that the lock is held, because this platform has no specific error for that. Apart from a
// missing file or a denied permission, a held lock is by far the most likely cause.
func isLocked(err error) bool {
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission)
}
