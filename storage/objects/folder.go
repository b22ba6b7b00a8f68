package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
)

// Folder is an object store in a local directory. A power failure during a Put leaves either the old or the new object, and
// possibly a temporary file that listings do not show.
type Folder struct {
	root string
	// private is Options.Private.
	private bool
	// The field known holds the identity (device and inode) that the root directory had at the last successful call of Folder.present.
	known atomic.Pointer[fs.FileInfo]
	// sync fsyncs a directory. Tests replace it to observe calls and inject failures.
	sync func(directory string) error
}

var _ Bucket = (*Folder)(nil)

// OpenFolder opens a folder as an object store. It creates the folder if needed, and checks that objects can be written.
func OpenFolder(root string) (*Folder, error) { return openFolder(root, syncDirectory) }

func openFolder(root string, sync func(string) error) (*Folder, error) {
	absolute, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("object directory: %w", err)
	}
	folder := &Folder{root: absolute, sync: sync}
	if err := folder.makeRoot(); err != nil {
		return nil, fmt.Errorf("object directory: %w", err)
	}
	if err := folder.present(); err != nil {
		return nil, err
	}
	// A full folder can still be read, and only a running server can have objects deleted.
	if err := folder.Check(context.Background()); err != nil && CauseOf(err) != CauseFull {
		return nil, err
	}
	return folder, nil
}

// existingFolder opens an existing folder without writing a test object.
func existingFolder(root string) (*Folder, error) {
	absolute, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("object directory: %w", err)
	}
	info, err := os.Stat(absolute)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", absolute)
	}
	if err != nil {
		return nil, fmt.Errorf("object directory: %w", err)
	}
	// A read-only caller expects data, so an empty folder most likely means that the volume is not mounted.
	if holds, err := os.ReadDir(absolute); err != nil || len(holds) == 0 {
		return nil, errors.Join(fmt.Errorf("the object directory %s is empty: is it mounted?", absolute), err)
	}
	folder := &Folder{root: absolute, sync: syncDirectory}
	return folder, folder.present()
}

// Path returns the folder's absolute path.
func (f *Folder) Path() string { return f.root }

// String returns the folder's absolute path.
func (f *Folder) String() string { return f.root }

// Check implements Bucket.
func (f *Folder) Check(ctx context.Context) error { return check(ctx, f) }

// Get implements Bucket.
func (f *Folder) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	if err := checkLength(limit); err != nil {
		return nil, err
	}
	content, size, err := f.GetRange(ctx, name, 0, limit)
	if err == nil && size > limit {
		return nil, fmt.Errorf("%w: %s has %d bytes, more than %d", ErrTooLarge, name, size, limit)
	}
	return content, err
}

// GetRange implements Bucket.
func (f *Folder) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	target, err := f.path(ctx, name)
	if err == nil {
		err = checkLength(length)
	}
	if err != nil {
		return nil, 0, err
	}
	// Stat first, because opening something like a FIFO could block forever.
	if _, err := f.stat(target, name); err != nil {
		return nil, 0, err
	}
	file, err := os.Open(target)
	if err != nil {
		return nil, 0, f.notFound(err, name)
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, 0, err
	}
	from, to := bounds(info.Size(), offset, length)
	content := make([]byte, to-from)
	if _, err := file.ReadAt(content, from); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF // the file was truncated in place while we read it
		}
		return nil, 0, fmt.Errorf("%s: %w", name, err)
	}
	return content, info.Size(), nil
}

// Attributes implements Bucket.
func (f *Folder) Attributes(ctx context.Context, name string) (Attributes, error) {
	target, err := f.path(ctx, name)
	if err != nil {
		return Attributes{}, err
	}
	info, err := f.stat(target, name)
	if err != nil {
		return Attributes{}, err
	}
	return Attributes{Size: info.Size(), Modified: info.ModTime()}, nil
}

// stat returns the file info of an object. Anything other than a regular file counts as not found.
func (f *Folder) stat(target, name string) (fs.FileInfo, error) {
	info, err := os.Stat(target)
	if err == nil && !info.Mode().IsRegular() {
		err = fs.ErrNotExist
	}
	return info, f.notFound(err, name)
}

// path validates an object's name and returns the path of its file.
func (f *Folder) path(ctx context.Context, name string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	local := filepath.FromSlash(name)
	if err := checkName(name); err != nil {
		return "", err
	}
	if !filepath.IsLocal(local) {
		return "", fmt.Errorf("%w: %q", ErrName, name)
	}
	return filepath.Join(f.root, local), nil
}

// notFound converts a missing-file error (including ENOTDIR) to ErrNotFound. If the whole folder is missing or unmounted, it
// returns an error about the folder instead, because the object may well exist.
func (f *Folder) notFound(err error, name string) error {
	if !missing(err) {
		return err
	}
	if err := f.present(); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", ErrNotFound, name)
}

func missing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// present returns an error if the folder is missing or has been unmounted. After an unmount, the path leads to the bare mount point,
// which is empty and has a different device or inode than before. If the device or inode has changed but the directory is not empty,
// the folder counts as remounted and is accepted.
func (f *Folder) present() error {
	info, err := os.Stat(f.root)
	if err != nil || !info.IsDir() {
		return fmt.Errorf("the object directory %s is missing: is it mounted?", f.root)
	}
	before := f.known.Load()
	if before != nil && os.SameFile(*before, info) {
		return nil
	}
	if before != nil {
		holds, err := os.ReadDir(f.root)
		if err != nil {
			return err
		}
		if len(holds) == 0 {
			return fmt.Errorf("the object directory %s was replaced by an empty directory: is it mounted? If it should be empty, restart the process",
				f.root)
		}
	}
	f.known.Store(&info)
	return nil
}
