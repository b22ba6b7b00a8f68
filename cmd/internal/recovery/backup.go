package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/netfault"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// BackUp saves the running cluster in a place, and records the backup in the cluster.
func (c *Client) BackUp(ctx context.Context, to string) (b backup.Backup, err error) {
	err = c.operating(ctx, func(o operator, m *clusterv1.RangeMap) error {
		store, err := c.Places.Create(to)
		if err != nil {
			return err
		}
		b, err = c.take(ctx, store, backup.Options{Reach: backup.Through(o.Admin), Map: o.Map})
		if err == nil && m.GetCluster().Supports(clusterv1.FeatureBackups) {
			if _, err := o.Operate(ctx, b.Recording()); err != nil {
				c.Progress.Warn("note: the backup is complete, but the cluster has no record of it: " + netfault.OneLine(err.Error()))
			}
		}
		return err
	})
	return b, err
}

func (c *Client) take(ctx context.Context, store backup.Store, options backup.Options) (b backup.Backup, err error) {
	var notes []string
	unreadable := options.Unreadable
	options.Unreadable = func(group uint64, why error) {
		notes = append(notes, fmt.Sprintf("a replica of group %d cannot be read, and was skipped: %v", group, why))
		if unreadable != nil {
			unreadable(group, why)
		}
	}
	err = c.Progress.Copying(func(progress backup.Progress) error {
		options.Version, options.Progress = c.Version, progress
		b, err = store.Take(ctx, options)
		return err
	})
	if errors.Is(err, backup.ErrFull) {
		return b, fmt.Errorf("no backup was made: %w; free some space at the backup destination, or choose another destination", err)
	}
	if err != nil {
		return b, fmt.Errorf("no backup was made: %w; a retry reuses the tables that were written", operation.Interrupted(ctx, err))
	}
	for _, note := range notes {
		c.Progress.Warn("note: " + netfault.OneLine(note))
	}
	return b, nil
}

// StoppedNode is the open data directory of a stopped node.
type StoppedNode interface {
	backup.Node
	ID() string
	Map() *clusterv1.RangeMap
	// LastEntries returns the index of the last entry in the Raft log of each group.
	LastEntries() (map[uint64]uint64, error)
	Close() error
}

// BackUpStopped backs up the store of a stopped node, as skerry recover does for surviving nodes. It warns of what
// the backup is missing, and closes the node.
func (c *Client) BackUpStopped(ctx context.Context, node StoppedNode, to string, force bool) (b backup.Backup, err error) {
	defer func() { err = errors.Join(err, node.Close()) }()
	damaged := map[uint64]bool{}
	options := backup.Options{
		Kind: nodev1.Manifest_KIND_REMAINS, Force: force,
		Map: func(context.Context) (*clusterv1.RangeMap, error) { return node.Map(), nil },
		Reach: func(id string) (backup.Node, error) {
			if id != node.ID() {
				return nil, errors.New("the data directory belongs to a different node")
			}
			return node, nil
		},
		Unreadable: func(group uint64, _ error) { damaged[group] = true },
	}
	for _, g := range node.Map().GetGroups() {
		if g.GetGroupId() != clusterv1.DirectoryGroup { // the directory group is not saved, because a restore needs only its range map
			options.Lost = append(options.Lost, g.GetGroupId())
		}
	}
	store, err := c.Places.Create(to)
	if err != nil {
		return b, err
	}
	if b, err = c.take(ctx, store, options); err != nil {
		return b, err
	}
	for _, lack := range lacks(b, node, damaged) {
		c.Progress.Warn("note: " + netfault.OneLine(lack))
	}
	return b, nil
}

// lacks describes the data that is missing from the backup of a stopped node.
func lacks(b backup.Backup, node StoppedNode, damaged map[uint64]bool) (notes []string) {
	saved := map[uint64]*nodev1.PinnedGroup{}
	for _, part := range b.GetParts() {
		saved[part.GetGroup().GetGroupId()] = part.GetGroup()
	}
	absent := map[uint64]bool{}
	for _, r := range b.GetMap().GetRanges() {
		if saved[r.GetGroupId()] == nil {
			absent[r.GetGroupId()] = true
		}
	}
	groups := map[uint64]*clusterv1.Group{}
	for _, g := range b.GetMap().GetGroups() {
		groups[g.GetGroupId()] = g
	}
	for _, id := range slices.Sorted(maps.Keys(absent)) {
		why := "the node had not flushed any of its data to disk"
		if damaged[id] {
			why = "its data is corrupt"
		} else if groups[id].ReplicaOn(node.ID()) == nil {
			why = "the group has no replica on this node"
		}
		notes = append(notes, fmt.Sprintf("the backup lacks all of group %d: %s", id, why))
	}
	last, err := node.LastEntries()
	if err != nil {
		notes = append(notes, fmt.Sprintf("the backup lacks the entries that the node had not flushed, if any; the Raft log cannot be checked: %v", err))
	}
	for _, id := range slices.Sorted(maps.Keys(last)) {
		if g := saved[id]; g != nil && last[id] > g.GetApplied() {
			notes = append(notes, fmt.Sprintf("group %d is saved as of log entry %d, which was written at %s or later; "+
				"the backup lacks entries up to %d, which the node had not applied or flushed",
				id, g.GetApplied(), time.Unix(0, backup.WrittenAt(g)).UTC().Format(time.RFC3339), last[id]))
		}
	}
	if len(b.GetMap().GetNodes()) > 1 {
		notes = append(notes, "the backup lacks the writes that the cluster accepted without this node")
	}
	if len(notes) > 0 {
		notes = append(notes, "after a restore, the missing blocks are added again when the index is reconciled with the bucket")
	}
	return notes
}
