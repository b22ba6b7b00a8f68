package kv

import (
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skerrydb/skerry/storage/paced"
)

// storeFS is the file system that Pebble uses. It backs off while background work is failing, and reports slow operations.
type storeFS struct {
	vfs.FS
	paced *paced.FS
	watch io.Closer
}

func newStoreFS(inner vfs.FS, slowAfter time.Duration, events *engineEvents) storeFS {
	s := storeFS{paced: paced.New(inner, &events.health.pace)}
	s.FS, s.watch = vfs.WithDiskHealthChecks(s.paced, slowAfter, nil, events.slowDisk)
	return s
}

// cancelBackoff cancels the backoff delays, so that Pebble can close promptly.
func (s storeFS) cancelBackoff() { s.paced.Hurry() }

// free stops the disk health checks. Call it after the last use of the file system.
func (s storeFS) free() error { return s.watch.Close() }

// unlockedFS turns Pebble's directory lock into a no-op. Pebble's lock creates a file, which may be impossible for a read-only
// store. The engine's own lock already protects the directory.
type unlockedFS struct{ vfs.FS }

// Lock does nothing.
func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// Unwrap returns the underlying file system.
func (u unlockedFS) Unwrap() vfs.FS { return u.FS }

// lockExisting locks path with the file system's own Lock method. It fails if the file is missing, because Lock would create
// it.
func lockExisting(vfsys vfs.FS, path string) (io.Closer, error) {
	if _, err := vfsys.Stat(path); err != nil {
		return nil, err
	}
	return vfsys.Lock(path)
}
