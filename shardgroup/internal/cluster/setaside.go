package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// asidePrefix begins the folders of data that was set aside.
const asidePrefix = "removed-"

// SetAside makes room for a new node in the data directory of one that its cluster removed:
// all that the old one left goes into a folder within, which it returns. Nothing is deleted.
// After a crash it goes on where it was.
func SetAside(dir string) (string, error) { return setAside(dir, "") }

// Retire is SetAside, but the default folder of objects stays, and the new node founds no cluster by itself.
func Retire(dir string) (string, error) {
	aside, err := setAside(dir, "objects")
	if err != nil {
		return "", err
	}
	return aside, Waiting().write(dir)
}

func setAside(dir, stays string) (string, error) {
	if _, err := os.Stat(filepath.Join(dir, identityFile)); err != nil {
		return "", fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	id, err := LoadIdentity(dir, Identity{})
	if err != nil {
		return "", err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	aside := filepath.Join(dir, asidePrefix+id.NodeID)
	if err := os.MkdirAll(aside, 0o700); err != nil {
		return "", fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return foreignTo(e.Name()) || e.Name() == identityFile || e.Name() == stays })
	for _, entry := range entries {
		if err := os.Rename(filepath.Join(dir, entry.Name()), filepath.Join(aside, entry.Name())); err != nil {
			return "", fmt.Errorf("%w: %w", fault.ErrDataDir, err)
		}
	}
	// The identity goes last, and durably after the rest: as long as it is there, the directory is the old node's.
	for _, folder := range []string{aside, dir} {
		if err := durable.SyncDir(folder); err != nil {
			return "", err
		}
	}
	if err := os.Rename(filepath.Join(dir, identityFile), filepath.Join(aside, identityFile)); err != nil {
		return "", fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	return aside, durable.SyncDir(dir)
}

// foreignTo tells what may lie in a data directory and is not the node's: new file systems have a
// folder of their own, and other nodes' data may have been set aside.
func foreignTo(name string) bool { return name == "lost+found" || strings.HasPrefix(name, asidePrefix) }
