// Package inventory notices when another program deletes or replaces the files of a running store. Writes to an unlinked
// file still succeed, so the store itself would find out only at its next start.
package inventory

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrGone means that a file is no longer the one that the store uses.
var ErrGone = errors.New("was deleted or replaced by another program")

// tablesPerCheck bounds the cost of a check, because a store may have thousands of tables.
const tablesPerCheck = 128

// FS is the operating system's file system. It lists the files that a store has used and has not removed itself.
type FS struct {
	vfs.FS
	// changing is read-locked from the start of an operation until the list reflects it.
	changing sync.RWMutex
	mu       sync.Mutex
	files    map[string]fs.FileInfo
}

// New returns a file system with an empty list.
func New() *FS { return &FS{FS: vfs.Default, files: map[string]fs.FileInfo{}} }

func isTable(path string) bool { return strings.HasSuffix(path, ".sst") }

// needed reports whether a store needs a file at its next start.
func needed(path string) bool {
	name := filepath.Base(path)
	return isTable(name) || strings.HasSuffix(name, ".log") || strings.HasSuffix(name, ".journal") ||
		strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "marker.")
}

// Check returns ErrGone if a listed file is gone. It checks a random sample of the tables, and all other files.
func (f *FS) Check() error {
	for path, known := range f.sample() {
		if isGone(path, known) && f.confirmGone(path) {
			return fmt.Errorf("%s %w", path, ErrGone)
		}
	}
	return nil
}

func (f *FS) sample() map[string]fs.FileInfo {
	f.mu.Lock()
	defer f.mu.Unlock()
	sample, tables := map[string]fs.FileInfo{}, 0
	for path, known := range f.files { // Each iteration of a map starts at a random place.
		if isTable(path) {
			tables++
		}
		if !isTable(path) || tables <= tablesPerCheck {
			sample[path] = known
		}
	}
	return sample
}

// confirmGone looks again while no operation runs, because the store itself may just have removed the file.
func (f *FS) confirmGone(path string) bool {
	f.changing.Lock()
	defer f.changing.Unlock()
	known, listed := f.files[path]
	return listed && isGone(path, known)
}

// isGone ignores errors that prove nothing, such as a lack of memory.
func isGone(path string, known fs.FileInfo) bool {
	found, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return !os.SameFile(known, found)
}

// change starts an operation on the given paths. The returned function ends it, and lists those paths that then exist.
func (f *FS) change(paths ...string) (end func()) {
	f.changing.RLock()
	return func() {
		defer f.changing.RUnlock()
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, path := range paths {
			path = filepath.Clean(path)
			if !needed(path) { // This may be a directory that was renamed or removed.
				inside := path + string(filepath.Separator)
				maps.DeleteFunc(f.files, func(file string, _ fs.FileInfo) bool { return strings.HasPrefix(file, inside) })
			}
			delete(f.files, path)
			f.add(path)
		}
	}
}

// use lists a file that an earlier process may have created.
func (f *FS) use(path string) {
	f.changing.RLock()
	defer f.changing.RUnlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.add(filepath.Clean(path))
}

func (f *FS) add(path string) {
	if !needed(path) || f.files[path] != nil {
		return
	}
	if found, err := os.Stat(path); err == nil {
		f.files[path] = found
	}
}

// Create implements vfs.FS.
func (f *FS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer f.change(name)()
	return f.FS.Create(name, category)
}

// Link implements vfs.FS.
func (f *FS) Link(from, to string) error {
	defer f.change(to)()
	return f.FS.Link(from, to)
}

// Remove implements vfs.FS.
func (f *FS) Remove(name string) error {
	defer f.change(name)()
	return f.FS.Remove(name)
}

// RemoveAll implements vfs.FS.
func (f *FS) RemoveAll(name string) error {
	defer f.change(name)()
	return f.FS.RemoveAll(name)
}

// Rename implements vfs.FS.
func (f *FS) Rename(from, to string) error {
	defer f.change(from, to)()
	return f.FS.Rename(from, to)
}

// ReuseForWrite implements vfs.FS.
func (f *FS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer f.change(from, to)()
	return f.FS.ReuseForWrite(from, to, category)
}

// OpenReadWrite implements vfs.FS.
func (f *FS) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	defer f.use(name)
	return f.FS.OpenReadWrite(name, category, options...)
}

// Stat implements vfs.FS. Pebble calls it for each table when it opens a store.
func (f *FS) Stat(name string) (vfs.FileInfo, error) {
	defer f.use(name)
	return f.FS.Stat(name)
}

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }
