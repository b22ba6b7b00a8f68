package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
)

// To open its stores, a node needs this many bytes and new files. Pebble panics if it runs out of either meanwhile.
const startBytes, startFiles = 8 << 20, 64

// checkRoom returns an error if the disk is too full for a start. It writes for real, because a quota does not show in the free space.
func checkRoom(dataDir string) error {
	folder := nearestExisting(dataDir)
	var disk syscall.Statfs_t
	if syscall.Statfs(folder, &disk) == nil && disk.Files > 0 && disk.Ffree < startFiles {
		return explainFull(dataDir, fmt.Sprintf("it has only %d free inodes", disk.Ffree), "delete files on it")
	}
	file, err := os.CreateTemp(folder, ".skerry-check-*")
	if err == nil {
		_ = os.Remove(file.Name()) // A file that a crash left behind would make a new data directory unusable.
		_, err = file.Write(make([]byte, startBytes))
		err = errors.Join(err, file.Close())
	}
	switch {
	case errors.Is(err, syscall.EDQUOT):
		return explainFull(dataDir, "the quota is used up", "raise the quota")
	case errors.Is(err, syscall.ENOSPC):
		return explainFull(dataDir, "it has no "+output.Size(startBytes)+" free", "free space on it")
	}
	return nil // The start reports other problems in its own words.
}

// explainFull also gives the size of the node's own data, which tells the operator whether something else has filled the disk.
func explainFull(dataDir, cause, remedy string) error {
	var bytes, files uint64
	_ = filepath.WalkDir(dataDir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			bytes += uint64(info.Size())
			files++
		}
		return nil
	})
	return fmt.Errorf("the disk of %s is full: %s. The data directory takes %s in %s; delete none of them. Enlarge the disk, or %s, "+
		"and start again", dataDir, cause, output.Size(bytes), output.Plural(files, "file"), remedy)
}
