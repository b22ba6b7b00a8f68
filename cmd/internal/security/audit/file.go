package audit

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/fsync"
)

// rotated returns the name of the i-th rotated file, or of the current file if i is 0.
func rotated(path string, i int) string {
	if i == 0 {
		return path
	}
	return fmt.Sprintf("%s.%d", path, i)
}

// openFile opens the file for appending. If a crash left a partial last line, the next write starts with a newline, so that the
// new record stays readable.
func (l *Log) openFile() error {
	file, err := os.OpenFile(l.options.Path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	size, err := file.Seek(0, io.SeekEnd)
	last := []byte{'\n'}
	if err == nil && size > 0 {
		_, err = file.ReadAt(last, size-1)
	}
	if err == nil {
		// Sync the directory too, so that a new file survives a power cut.
		err = fsync.Dir(os.Open, filepath.Dir(l.options.Path))
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	l.file, l.size, l.torn = file, size, last[0] != '\n'
	return nil
}

func (l *Log) closeFile() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err
}

// appendLine writes a complete line. If that fails, it tries to remove what was written.
func (l *Log) appendLine(line []byte, sync bool) error {
	if err := l.reopen(); err != nil {
		return err
	}
	if l.size > 0 && l.size+int64(len(line)) > l.options.MaxBytes {
		if err := l.rotate(); err != nil {
			return fmt.Errorf("rotate: %w", err)
		}
	}
	if l.torn {
		line = append([]byte{'\n'}, line...)
	}
	written, err := l.file.Write(line)
	if err == nil && sync {
		err = l.file.Sync()
	}
	if err == nil {
		l.size, l.torn = l.size+int64(written), false
		return nil
	}
	// Remove the partial or unsynced line, because the action will not run.
	if cut := l.file.Truncate(l.size); cut != nil {
		l.log.Warn("the audit log could not be truncated after a failed write, so it may contain an incomplete line", zap.Error(cut))
		l.size += int64(written)
		l.torn = true
	}
	return err
}

// reopen makes sure that the open file is still the one at Path. The file may have been moved, or a rotation may have failed
// halfway.
func (l *Log) reopen() error {
	if l.file != nil {
		named, err := os.Stat(l.options.Path)
		if err == nil {
			var open os.FileInfo
			if open, err = l.file.Stat(); err == nil && os.SameFile(named, open) {
				return nil
			}
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		l.log.Warn("the audit log was moved or removed: starting a new file", zap.String("path", l.options.Path))
		if err := l.closeFile(); err != nil {
			l.log.Warn("closing the old audit log failed, but its lines were already synced to disk", zap.Error(err))
		}
	}
	return l.openFile()
}

// rotate renames the current file and starts a new one. A rotation that fails halfway is retried when the next line is written. The
// rotated files (PATH.1, PATH.2, ...) are renumbered only up to the first unused number, so that a retry never deletes additional
// old files.
func (l *Log) rotate() error {
	if err := l.file.Sync(); err != nil {
		return err
	}
	free := 1
	for ; free < l.options.Keep; free++ {
		if _, err := os.Lstat(rotated(l.options.Path, free)); errors.Is(err, os.ErrNotExist) {
			break
		}
	}
	for i := free; i >= 1; i-- {
		if err := os.Rename(rotated(l.options.Path, i-1), rotated(l.options.Path, i)); err != nil {
			return err
		}
	}
	if err := l.closeFile(); err != nil {
		l.log.Warn("closing a full audit log failed, but its lines were already synced to disk", zap.Error(err))
	}
	return l.openFile()
}
