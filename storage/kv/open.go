package kv

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skerrydb/skerry/internal/fsync"
)

// Options configures a standalone database. A nil *Options means DefaultOptions.
type Options struct {
	// Timeout limits how long Open waits for another handle to be closed. Zero means no limit.
	Timeout time.Duration

	// ReadOnly opens without changing anything. The database must exist.
	ReadOnly bool

	// NoSync is the initial value of DB.NoSync.
	NoSync bool

	// Logger is what DB.Logger returns. Nothing is written to it.
	Logger Logger

	// The fields below exist for programs written for bbolt. They have no effect.
	NoGrowSync      bool
	NoFreelistSync  bool
	PreLoadFreelist bool
	FreelistType    FreelistType
	MmapFlags       int
	InitialMmapSize int
	PageSize        int
	Mlock           bool
	OpenFile        func(string, int, os.FileMode) (*os.File, error)
}

// DefaultOptions are used for nil options.
var DefaultOptions = &Options{FreelistType: FreelistArrayType}

// String lists the settings that have an effect.
func (o *Options) String() string {
	if o == nil {
		return "{}"
	}
	return fmt.Sprintf("{Timeout: %s, ReadOnly: %t, NoSync: %t}", o.Timeout, o.ReadOnly, o.NoSync)
}

// A standalone database uses less memory than a default engine, because one process may open many of them.
const (
	aloneCacheBytes    = 64 << 20
	aloneMemTableBytes = 16 << 20
)

// Open opens the database in the directory at the given path. If the path is missing or is an empty file, Open creates the
// directory (but not its parents), with the given mode plus execute permission. Open waits while another handle holds the
// directory, and returns ErrTimeout after Options.Timeout. It returns ErrInvalid if the path holds something other than a
// database. Unless NoSync is set, a commit that has returned survives a crash of the machine.
func Open(path string, mode os.FileMode, options *Options) (*DB, error) {
	options = cmp.Or(options, DefaultOptions)
	if err := makeDir(path, mode, options.ReadOnly); err != nil {
		return nil, err
	}
	e, err := openWaiting(path, options)
	if err != nil {
		return nil, err
	}
	db, err := e.DB(0)
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	db.alone = true
	db.NoSync = options.NoSync
	db.logger = options.Logger
	return db, nil
}

// makeDir creates the directory if it is missing.
func makeDir(path string, mode os.FileMode, readOnly bool) error {
	if path == "" {
		return &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	info, err := os.Stat(path)
	switch {
	case err == nil && info.Mode().IsRegular() && info.Size() == 0 && !readOnly:
		// Programs often create an empty file to reserve the name. Do not use os.Remove here, because it would also remove a directory
		// that a concurrent caller has just created.
		if err := syscall.Unlink(path); err != nil && !goneOrDirectory(path) {
			return err
		}
	case err == nil && !info.IsDir():
		return ErrInvalid
	case err == nil || readOnly:
		return err
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	enter := (mode & 0o444) >> 2
	if err := os.Mkdir(path, mode|enter|0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncParent(path)
}

// goneOrDirectory reports whether path is now missing or a directory, which means that another caller removed the file.
func goneOrDirectory(path string) bool {
	info, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && info.IsDir()
}

func syncParent(path string) error {
	return fsync.Dir(os.Open, filepath.Dir(path))
}

const (
	lockWaitMin = time.Millisecond
	lockWaitMax = 20 * time.Millisecond
)

// openWaiting opens the engine, and retries while the directory is in use.
func openWaiting(path string, options *Options) (*Engine, error) {
	opts := EngineOptions{
		Durability:    WALSync,
		CacheBytes:    aloneCacheBytes,
		MemTableBytes: aloneMemTableBytes,
		ReadOnly:      options.ReadOnly,
	}
	begun := time.Now()
	for wait := lockWaitMin; ; wait = min(2*wait, lockWaitMax) {
		e, err := OpenEngine(path, opts)
		switch {
		case err == nil:
			return e, nil
		case errors.Is(err, ErrForeignDirectory):
			return nil, ErrInvalid
		case !errors.Is(err, ErrInUse):
			return nil, err
		case options.Timeout > 0 && time.Since(begun) >= options.Timeout:
			return nil, ErrTimeout
		}
		time.Sleep(wait)
	}
}
