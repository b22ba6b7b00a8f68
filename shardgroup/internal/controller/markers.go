package controller

import (
	"context"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// This file implements owner.Directory.

// Markers returns the cluster's last markers, by a linearizable read.
func (c *Controller) Markers(ctx context.Context) (*clusterv1.Markers, error) {
	markers, err := c.group.Read(ctx, statemachine.ReadMarkers{})
	if err != nil {
		return nil, err
	}
	return markers.(*clusterv1.Markers), nil
}

// AddMarker commits a marker.
func (c *Controller) AddMarker(ctx context.Context, add *raftlogv1.AddMarker) error {
	change := &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_AddMarker{AddMarker: add}}
	_, _, err := Change(ctx, c.group, raft.NewRequestID(), change)
	return err
}

// DeclareOutdated opens a restore of the cluster's own state. It notes an operator's pause, which the end of the
// restore would otherwise undo.
func (c *Controller) DeclareOutdated(ctx context.Context, since time.Time) error {
	return c.inTurn(ctx, func(p placement.Picture) error {
		paused, err := c.allPaused(ctx, p)
		if err != nil {
			return err
		}
		state := &clusterv1.Restoration{BackupId: backup.IDAt(since), TakenAt: since.UnixNano(), Paused: paused}
		change := &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_DeclareOutdated{DeclareOutdated: state}}
		_, _, err = Change(ctx, c.group, raft.NewRequestID(), change)
		return err
	})
}
