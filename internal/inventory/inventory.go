// Package inventory notices when another program deletes, replaces or truncates the files of a running store. Writes to
// such a file still succeed, so the store itself would find out only at its next start.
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

var (
	// ErrGone means that a file is no longer the one that the store uses.
	ErrGone = errors.New("was deleted or replaced by another program")
	// ErrTruncated means that a file lacks some of what the store has written.
	ErrTruncated = errors.New("was truncated by another program")
)

// tablesPerCheck bounds the cost of a check, because a store may have thousands of tables.
const tablesPerCheck = 128

// FS is the operating system's file system. It lists the files that a store needs at its next start.
type FS struct {
	vfs.FS
	withoutLog string
	sameFile   func(a, b fs.FileInfo) bool
	// changing is read-locked from the start of an operation until the list reflects it.
	changing sync.RWMutex
	mu       sync.Mutex
	files    map[string]*entry
}

// New returns a file system with an empty list. The store in the given directory never writes its write-ahead log.
func New(withoutLog string) *FS {
	return &FS{FS: vfs.Default, withoutLog: filepath.Clean(withoutLog), sameFile: os.SameFile, files: map[string]*entry{}}
}

func isTable(path string) bool { return strings.HasSuffix(path, ".sst") }

func isInside(path, dir string) bool { return strings.HasPrefix(path, dir+string(filepath.Separator)) }

// lasts reports whether a store needs a file until it removes the file.
func lasts(path string) bool {
	return isTable(path) || strings.HasSuffix(path, ".journal") || strings.HasPrefix(filepath.Base(path), "marker.")
}

// rotates reports whether a store needs a file only while it writes to it. Pebble keeps older ones, but does not read them.
func (f *FS) rotates(path string) bool {
	if strings.HasSuffix(path, ".log") {
		return !isInside(path, f.withoutLog)
	}
	return strings.HasPrefix(filepath.Base(path), "MANIFEST-")
}

// Check returns ErrGone or ErrTruncated for a listed file. It checks a random sample of the tables, and all other files.
func (f *FS) Check() error {
	for path, e := range f.sample() {
		e.writing.RLock()
		suspect := e.damage(path, f.sameFile) != nil
		e.writing.RUnlock()
		if suspect {
			if err := f.confirm(path); err != nil {
				return fmt.Errorf("%s %w", path, err)
			}
		}
	}
	return nil
}

func (f *FS) sample() map[string]*entry {
	f.mu.Lock()
	defer f.mu.Unlock()
	sample, tables := map[string]*entry{}, 0
	for path, e := range f.files { // Each iteration of a map starts at a random place.
		if isTable(path) {
			tables++
		}
		if !isTable(path) || tables <= tablesPerCheck {
			sample[path] = e
		}
	}
	return sample
}

// confirm looks again while no operation runs, because the store itself may just have changed the file.
func (f *FS) confirm(path string) error {
	f.changing.Lock()
	defer f.changing.Unlock()
	e := f.files[path]
	if e == nil {
		return nil
	}
	e.writing.Lock()
	defer e.writing.Unlock()
	return e.damage(path, f.sameFile)
}

// change runs an operation on the disk, and then updates the list.
func (f *FS) change(operation func() error, update func()) error {
	f.changing.RLock()
	defer f.changing.RUnlock()
	err := operation()
	f.mu.Lock()
	defer f.mu.Unlock()
	update()
	return err
}

// forget drops a file, or all files of a directory. The caller holds f.mu, as for the next two methods.
func (f *FS) forget(path string) {
	path = filepath.Clean(path)
	if !lasts(path) && !f.rotates(path) {
		maps.DeleteFunc(f.files, func(file string, _ *entry) bool { return isInside(file, path) })
	}
	delete(f.files, path)
}

// add lists a file with its present size, if it is of a lasting kind and not listed yet.
func (f *FS) add(path string) {
	path = filepath.Clean(path)
	if !lasts(path) || f.files[path] != nil {
		return
	}
	if found, err := os.Stat(path); err == nil {
		f.files[path] = &entry{identity: found}
		f.files[path].length.Store(found.Size())
	}
}

// watch lists a file that was just opened for writing, if the store needs it.
func (f *FS) watch(path string, opened vfs.File) vfs.File {
	path = filepath.Clean(path)
	rotates := f.rotates(path)
	if opened == nil || !rotates && !lasts(path) {
		return opened
	}
	found, err := os.Stat(path)
	if err != nil {
		return opened
	}
	e := &entry{identity: found, handle: opened}
	if !rotates { // The old content of a reused log is of no use.
		e.length.Store(found.Size())
	}
	f.files[path] = e
	return &file{File: opened, entry: e, closed: func() {
		if rotates {
			_ = f.change(func() error { return nil }, func() {
				maps.DeleteFunc(f.files, func(_ string, other *entry) bool { return other == e })
			})
		}
	}}
}

// Create implements vfs.FS.
func (f *FS) Create(name string, category vfs.DiskWriteCategory) (created vfs.File, err error) {
	err = f.change(func() (err error) {
		created, err = f.FS.Create(name, category)
		return err
	}, func() {
		f.forget(name)
		created = f.watch(name, created)
	})
	return created, err
}

// ReuseForWrite implements vfs.FS. It creates a new file if the old one, which the store did not need, was deleted.
func (f *FS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (reused vfs.File, err error) {
	err = f.change(func() (err error) {
		reused, err = f.FS.ReuseForWrite(from, to, category)
		if errors.Is(err, fs.ErrNotExist) {
			reused, err = f.FS.Create(to, category)
		}
		return err
	}, func() {
		f.forget(from)
		f.forget(to)
		reused = f.watch(to, reused)
	})
	return reused, err
}

// OpenReadWrite implements vfs.FS.
func (f *FS) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (opened vfs.File, err error) {
	err = f.change(func() (err error) {
		opened, err = f.FS.OpenReadWrite(name, category, options...)
		return err
	}, func() { opened = f.watch(name, opened) })
	return opened, err
}

// Link implements vfs.FS.
func (f *FS) Link(from, to string) error {
	return f.change(func() error { return f.FS.Link(from, to) }, func() { f.add(to) })
}

// Remove implements vfs.FS.
func (f *FS) Remove(name string) error {
	return f.change(func() error { return f.FS.Remove(name) }, func() { f.forget(name) })
}

// RemoveAll implements vfs.FS.
func (f *FS) RemoveAll(name string) error {
	return f.change(func() error { return f.FS.RemoveAll(name) }, func() { f.forget(name) })
}

// Rename implements vfs.FS.
func (f *FS) Rename(from, to string) (err error) {
	return f.change(func() error {
		err = f.FS.Rename(from, to)
		return err
	}, func() {
		if err != nil {
			return
		}
		moved := f.files[filepath.Clean(from)]
		f.forget(from)
		f.forget(to)
		if moved != nil && (lasts(to) || f.rotates(to)) {
			f.files[filepath.Clean(to)] = moved
		}
		f.add(to)
	})
}

// Stat implements vfs.FS. Pebble calls it for each table when it opens a store.
func (f *FS) Stat(name string) (info vfs.FileInfo, err error) {
	err = f.change(func() (err error) {
		info, err = f.FS.Stat(name)
		return err
	}, func() { f.add(name) })
	return info, err
}

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }
