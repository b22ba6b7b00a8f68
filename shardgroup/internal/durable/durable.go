// Package durable changes the small files of a data directory so that they survive a crash.
package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skerrydb/skerry/internal/fsync"
)

// TemporaryPrefix is the name prefix of files that are still being written.
const TemporaryPrefix = ".new-"

// Write replaces a file atomically and durably. After a crash, the file has either its old or its new content.
func Write(dir, name string, content []byte) error {
	temporary := filepath.Join(dir, TemporaryPrefix+name)
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	if err := os.Rename(temporary, filepath.Join(dir, name)); err != nil {
		return err
	}
	return fsync.Dir(os.Open, dir)
}

// Remove removes a file if there is one.
func Remove(dir, name string) error {
	if err := os.Remove(filepath.Join(dir, name)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return fsync.Dir(os.Open, dir)
}
