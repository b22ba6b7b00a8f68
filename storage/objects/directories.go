package objects

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skerrydb/skerry/internal/fsync"
)

// makeRoot creates the missing directories of the folder's path. It does not touch existing ancestors, which may not even be
// readable.
func (f *Folder) makeRoot() error {
	existing := f.root
	for {
		_, err := os.Stat(existing)
		if err == nil {
			return f.makeDirectories(existing, f.root)
		}
		if !errors.Is(err, fs.ErrNotExist) || existing == filepath.Dir(existing) {
			return err
		}
		existing = filepath.Dir(existing)
	}
}

// makeDirectories creates a chain of directories. The first argument is a directory that exists, and the second is the deepest
// directory to create below it. Each parent is synced before the next level is created. So after a crash the deeper directories may
// be missing, but no object is left unreachable.
//
// It syncs the parent even if the child directory already exists, because a concurrent Put or a crashed process may have created
// the child without syncing. A cache of synced directories would save these syncs, but it would need a size limit, since each
// object may have its own directory.
func (f *Folder) makeDirectories(existing, last string) error {
	below, err := filepath.Rel(existing, last)
	if err != nil || below == "." {
		return err
	}
	parent := existing
	for _, name := range strings.Split(below, string(filepath.Separator)) {
		child := filepath.Join(parent, name)
		mode := fs.FileMode(0o755)
		// Only the top level is closed, so that the owner can still read what root writes below it.
		if f.private && parent == f.root {
			mode = 0o750
		}
		if err := os.Mkdir(child, mode); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := f.sync(parent); err != nil {
			return err
		}
		parent = child
	}
	return nil
}

func syncDirectory(path string) error {
	return fsync.Dir(os.Open, path)
}
