package kv

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skerrydb/skerry/internal/fsync"
)

// Names of the entries in an engine's directory.
const (
	fileFormat    = "FORMAT"     // marks the directory as a store; written first and never changed
	fileFormatNew = "FORMAT.new" // temporary name of FORMAT while it is written
	fileLock      = "LOCK"       // locked while the engine is open
	dirData       = "data"       // Pebble's files
	dirScratch    = "scratch"    // tables that a restore is building; emptied on open
)

const (
	formatName    = "skerry-kv"
	formatVersion = 1
)

// engineDir is a locked directory that holds a store in a supported format.
type engineDir struct {
	fs   vfs.FS
	path string
	lock io.Closer // nil if the directory is not locked

	unlocked error // why a read-only directory could not be locked
}

// openDir checks and locks the directory, and initializes it if needed. It does not modify a directory that it rejects or opens
// read-only. A read-only open takes a shared lock, or no lock if the lock file is missing or cannot be opened.
func openDir(vfsys vfs.FS, path string, readOnly bool) (*engineDir, error) {
	if path == "" {
		return nil, errors.New("kv: empty path")
	}
	d := &engineDir{fs: vfsys, path: path}
	found, err := d.inspect()
	if err != nil {
		return nil, err
	}
	if !found {
		if readOnly {
			return nil, fmt.Errorf("kv: open %s read-only: no store found: %w", path, fs.ErrNotExist)
		}
		if err := vfsys.MkdirAll(path, 0o750); err != nil {
			return nil, fmt.Errorf("kv: create %s: %w", path, err)
		}
	}
	if readOnly {
		return d, d.lockShared()
	}
	if d.lock, err = lockFile(vfsys, d.join(fileLock)); err != nil {
		return nil, err
	}
	if err := d.prepare(); err != nil {
		return nil, errors.Join(err, d.lock.Close())
	}
	return d, nil
}

// lockShared takes a shared lock, which keeps writers out. If the lock file is unusable, it records the reason in d.unlocked.
func (d *engineDir) lockShared() error {
	lock, err := tryLockShared(d.fs, d.join(fileLock))
	switch {
	case err == nil:
		d.lock = lock
	case isLocked(err):
		return fmt.Errorf("kv: lock %s: %w", d.join(fileLock), ErrInUse)
	default:
		d.unlocked = fmt.Errorf("kv: lock %s: %w", d.join(fileLock), err)
	}
	return nil
}

func (d *engineDir) join(name ...string) string {
	return d.fs.PathJoin(append([]string{d.path}, name...)...)
}

func (d *engineDir) close() error {
	if d.lock == nil {
		return nil
	}
	return d.lock.Close()
}

// inspect reports whether the directory holds a store. It changes nothing.
func (d *engineDir) inspect() (found bool, err error) {
	info, err := d.fs.Stat(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("kv: open: %w", err)
	}
	if !info.IsDir() {
		return false, fmt.Errorf("kv: %s is a file: %w", d.path, ErrForeignDirectory)
	}
	names, err := d.fs.List(d.path)
	if err != nil {
		return false, fmt.Errorf("kv: list %s: %w", d.path, err)
	}
	foreign := ""
	for _, name := range names {
		switch name {
		case fileFormat:
			return true, d.checkFormat()
		case fileLock, fileFormatNew:
			// A crash during initialization can leave these files.
		default:
			foreign = name
		}
	}
	if foreign != "" {
		return false, fmt.Errorf("kv: %s contains %q: %w; use a new or empty directory",
			d.path, foreign, ErrForeignDirectory)
	}
	return false, nil
}

// checkFormat checks that the FORMAT file names a supported format.
func (d *engineDir) checkFormat() error {
	f, err := d.fs.Open(d.join(fileFormat))
	if err != nil {
		return fmt.Errorf("kv: read format: %w", err)
	}
	text, err := io.ReadAll(io.LimitReader(f, 256))
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("kv: read format: %w", err)
	}
	name, number, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	version, err := strconv.Atoi(number)
	if name != formatName || err != nil || version < 1 {
		return fmt.Errorf("kv: %s has an unreadable %s file: %w", d.path, fileFormat, ErrForeignDirectory)
	}
	if version > formatVersion {
		return fmt.Errorf("kv: %s has format %d, but this binary reads only up to format %d: %w; start a newer binary",
			d.path, version, formatVersion, ErrNewerFormat)
	}
	return nil
}

// prepare inspects the directory again, now under the lock. It writes FORMAT if that is missing, and clears the scratch
// directory.
func (d *engineDir) prepare() error {
	found, err := d.inspect()
	if err != nil {
		return err
	}
	if !found {
		if err := d.writeFormat(); err != nil {
			return fmt.Errorf("kv: write the FORMAT file in %s: %w", d.path, err)
		}
	}
	if err := d.fs.RemoveAll(d.join(dirScratch)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("kv: clear scratch: %w", err)
	}
	return nil
}

// writeFormat writes the FORMAT file durably and atomically.
func (d *engineDir) writeFormat() error {
	f, err := d.fs.Create(d.join(fileFormatNew), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%s %d\n", formatName, formatVersion)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := d.fs.Rename(d.join(fileFormatNew), d.join(fileFormat)); err != nil {
		return err
	}
	if err := fsync.Dir(d.fs.OpenDir, d.path); err != nil {
		return err
	}
	return fsync.Dir(d.fs.OpenDir, d.fs.PathDir(d.path))
}

// lockFile takes the lock or returns ErrInUse at once.
func lockFile(vfsys vfs.FS, path string) (io.Closer, error) {
	lock, err := tryLock(vfsys, path)
	if err == nil {
		return lock, nil
	}
	if isLocked(err) {
		return nil, fmt.Errorf("kv: lock %s: %w", path, ErrInUse)
	}
	return nil, fmt.Errorf("kv: lock %s: %w", path, err)
}
