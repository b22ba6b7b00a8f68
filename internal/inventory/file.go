package inventory

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// headBytes is how much of a file's start is compared. An emptied file grows again with the next append, but starts with zeros.
const headBytes = 16

// entry is what a store expects of one file.
type entry struct {
	// identity is the file's status when it was listed.
	identity fs.FileInfo
	// length is a lower bound of the file's size.
	length atomic.Int64
	// head is the start of a file that is written from start to end.
	head atomic.Pointer[[]byte]
	// writing is read-locked during a write. It guards handle, which is nil unless the store has the file open for writing.
	writing sync.RWMutex
	handle  vfs.File
}

// damage returns an error if the file at the path is not as expected. It ignores errors that prove nothing, such as a
// lack of memory. A concurrent write may cause a false alarm, unless the caller has locked e.writing.
func (e *entry) damage(path string, sameFile func(a, b fs.FileInfo) bool) error {
	length, head := e.length.Load(), e.head.Load()
	found, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ErrGone
	case err != nil:
		return nil
	case found.Size() < length, head != nil && startsOtherwise(path, *head):
		return ErrTruncated
	case e.handle == nil || sameFile(e.identity, found):
		return nil // A whole copy is as good as the file, unless the store writes to it.
	}
	// Some file systems renumber their inodes, so only a file that differs from the open one is another file.
	own, err := e.handle.Stat()
	if found, pathErr := os.Stat(path); err == nil && pathErr == nil {
		if own.Size() != found.Size() || !own.ModTime().Equal(found.ModTime()) {
			return ErrGone
		}
	}
	return nil
}

func startsOtherwise(path string, head []byte) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	found := make([]byte, len(head))
	_, err = io.ReadFull(file, found)
	return err == nil && !bytes.Equal(found, head)
}

// file is open for writing, and keeps its entry up to date.
type file struct {
	vfs.File
	entry *entry
	// offset is the position of the next Write.
	offset int64
	closed func()
}

func (f *file) Write(p []byte) (int, error) {
	f.entry.writing.RLock()
	defer f.entry.writing.RUnlock()
	var head *[]byte
	if f.offset == 0 {
		head = new(bytes.Clone(p[:min(len(p), headBytes)])) // A write may change its argument.
	}
	n, err := f.File.Write(p)
	f.offset += int64(n)
	f.entry.reach(f.offset)
	if head != nil && err == nil {
		f.entry.head.Store(head)
	}
	return n, err
}

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	f.entry.writing.RLock()
	defer f.entry.writing.RUnlock()
	n, err := f.File.WriteAt(p, offset)
	if n > 0 {
		f.entry.reach(offset + int64(n))
	}
	return n, err
}

func (e *entry) reach(length int64) {
	for known := e.length.Load(); known < length && !e.length.CompareAndSwap(known, length); {
		known = e.length.Load()
	}
}

func (f *file) Close() error {
	f.closed()
	f.entry.writing.Lock()
	f.entry.handle = nil
	f.entry.writing.Unlock()
	return f.File.Close()
}
