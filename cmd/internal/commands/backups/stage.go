package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// A data directory may be a mount point, so it is made in a folder within. Servers refuse files without an identity.
	stageName, identityName = "restore-unfinished", "identity.json"
	// In the stage, it lists what was about to be moved up.
	movingName = "moving"
)

// staged has a function make a data directory, and puts it in place as a whole. What an earlier attempt left goes first.
func staged(dir string, fill func(stage string) error) error {
	stage := filepath.Join(dir, stageName)
	listed, _ := os.ReadFile(filepath.Join(stage, movingName)) // there seldom is one
	left := strings.Fields(string(listed))
	entries, _ := os.ReadDir(dir) // else it is made, or that fails
	for _, e := range entries {
		// Beside a lost index its default bucket may be left.
		if name := e.Name(); name != stageName && name != "lost+found" && name != "objects" && !slices.Contains(left, name) {
			return fmt.Errorf("%s is not empty, it has %s: move what is there away, or choose another -data-dir", dir, name)
		}
	}
	if err := os.MkdirAll(stage, 0o755); err != nil {
		return err
	}
	lock, err := vfs.Default.Lock(filepath.Join(stage, "LOCK"))
	if err != nil {
		return fmt.Errorf("another restore works in %s (%w)", dir, err)
	}
	defer lock.Close()
	made := filepath.Join(stage, "data")
	err = os.RemoveAll(made)
	for _, e := range entries {
		if slices.Contains(left, e.Name()) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return err
	}
	if err = fill(made); err == nil {
		if err := moveUp(made, stage, dir); err != nil {
			return err
		}
	}
	return errors.Join(err, os.RemoveAll(stage))
}

// moveUp moves the identity last, and durably after the rest.
func moveUp(made, stage, dir string) error {
	names, err := vfs.Default.List(made)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == identityName })
	if err := os.WriteFile(filepath.Join(stage, movingName), []byte(strings.Join(names, "\n")), 0o644); err != nil {
		return err
	}
	folder, err := vfs.Default.OpenDir(dir)
	if err != nil {
		return err
	}
	defer folder.Close()
	for _, name := range append(names, identityName) {
		if err := errors.Join(os.Rename(filepath.Join(made, name), filepath.Join(dir, name)), folder.Sync()); err != nil {
			return err
		}
	}
	return nil
}
