package objects

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// putAttempts limits how often a Put is tried. A concurrent Delete can remove the empty directory that the Put has just
// created. That race is narrow, so a few attempts are enough.
const putAttempts = 10

// Put implements Bucket.
func (f *Folder) Put(ctx context.Context, name string, content []byte) error {
	return f.put(ctx, name, content, os.Rename)
}

// PutIfAbsent implements Bucket.
func (f *Folder) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	err := f.put(ctx, name, content, func(from, to string) error {
		if err := os.Link(from, to); err != nil {
			return err
		}
		return os.Remove(from)
	})
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("%w: %s", ErrExists, name)
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.ENOTSUP), errors.Is(err, syscall.ENOSYS):
		return fmt.Errorf("%w: the file system of %s does not support hard links: %w", ErrUnsupported, f.root, err)
	}
	return err
}

func (f *Folder) put(ctx context.Context, name string, content []byte, move func(from, to string) error) error {
	target, err := f.path(ctx, name)
	if err != nil {
		return err
	}
	if err := f.present(); err != nil {
		return err
	}
	for range putAttempts {
		err = f.putOnce(target, content, move)
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return err
}

func (f *Folder) putOnce(target string, content []byte, move func(from, to string) error) error {
	if err := f.makeDirectories(f.root, filepath.Dir(target)); err != nil {
		return err
	}
	// Avoid os.CreateTemp, whose files only the owner can read. Pyroscope's components read these objects and may run as other
	// users.
	temporary := filepath.Join(filepath.Dir(target), temporaryPrefix+rand.Text())
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = move(temporary, target)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	return f.sync(filepath.Dir(target))
}

// Delete implements Bucket. It also removes the object's directory if that is now empty, because each block has its own directory
// and empty directories would slow down listings. The directories above that one are kept, because there are few of them and other
// writers are about to use them.
func (f *Folder) Delete(ctx context.Context, name string) error {
	target, err := f.path(ctx, name)
	if err != nil {
		return err
	}
	if _, err := f.stat(target, name); err != nil {
		return err
	}
	if err := os.Remove(target); err != nil {
		return f.notFound(err, name)
	}
	if directory := filepath.Dir(target); directory != f.root {
		_ = os.Remove(directory) // fails harmlessly if the directory is not empty
	}
	return nil
}
