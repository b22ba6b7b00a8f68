package local

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
)

// Saved is the size of a backup.
type Saved struct {
	Bytes       uint64 `json:"bytes"`
	StoredBytes uint64 `json:"stored_bytes"`
	NewBytes    uint64 `json:"new_bytes"`
}

// Backup writes a backup to the named subdirectory of Options.Dir.
func (c *Cluster) Backup(ctx context.Context, name string) (saved Saved, err error) {
	said, err := c.output(ctx, "backup", "-addr", c.nodes[0].public, "-to", filepath.Join(c.options.Dir, name), "-o", "json")
	if err == nil {
		err = json.Unmarshal(said, &saved)
	}
	return saved, err
}

// Compare runs skerry check replicas, which compares the replicas of all groups.
func (c *Cluster) Compare(ctx context.Context) error {
	return c.command(ctx, "check", "replicas", "-addr", c.nodes[0].public)
}

// Restore kills all nodes, deletes their data, and restarts them from the newest backup in the named subdirectory.
func (c *Cluster) Restore(ctx context.Context, name string) error {
	from := filepath.Join(c.options.Dir, name)
	err := errors.Join(c.Kill(), c.all((*node).remove))
	if err == nil && c.options.Nodes == 1 {
		err = c.command(ctx, "restore", "-from", from, "-data-dir", c.nodes[0].dir)
	} else if err == nil {
		err = errors.Join(c.all((*node).start), c.command(ctx, "init", "-nodes", c.join(), "-timeout", "60s", "-restore", from))
	}
	if err != nil {
		return err
	}
	return c.Start(ctx)
}
