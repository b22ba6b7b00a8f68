package shardgroup

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/membership"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// What the node does about its disk:
//
//	little space   new blocks are refused here, leaders move away
//	no space       replicas stop before a write fails, and start again once there is
//	               space; their groups go on without them
//	slow           the directory's leader moves leaders to nodes with quicker disks
//	stalled, failed   the process ends: a node that cannot write must not look alive
//
// Commands that free space, retention and deletions, are never refused.

const (
	// How long a start waits for the first answers of the disk.
	diskPatience = 5 * time.Second
)

// diskGuard watches the node's disk, and does what is said above.
type diskGuard struct {
	dir      string
	watchdog *disk.Watchdog // nil before watch
	host     *raft.Host
	member   *membership.Member
	log      *zap.Logger
	fail     func(error)
	// Leaders are being moved away, for as long as the node lives.
	life       context.Context
	background *sync.WaitGroup
	shedding   atomic.Bool
}

// watch begins to watch the data directory, and waits until it is judged once, so
// that no replica starts on a disk without space.
func (g *diskGuard) watch(options disk.Options, registerer prometheus.Registerer) error {
	var err error
	g.watchdog, err = disk.Watch([]string{g.dir}, options, g.log.Named("disk"), registerer)
	if err != nil {
		return err
	}
	g.watchdog.Subscribe(func(_ string, status disk.Status) { g.onDisk(status) })
	ctx, cancel := context.WithTimeout(g.life, diskPatience)
	defer cancel()
	if err := g.watchdog.Await(ctx); err != nil {
		g.log.Warn("the disk was not judged in time: the node starts as if it were well", zap.Duration("after", diskPatience), zap.Error(err))
	}
	return nil
}

// onDisk must not wait: it is called from the watchdog's goroutine.
func (g *diskGuard) onDisk(status disk.Status) {
	full := status.Level == disk.Full
	if g.host.Suspend(full) {
		g.log.Warn("the disk's space changed", zap.Bool("replicas_stopped", full), zap.Uint64("free_bytes", status.FreeBytes))
		g.member.Changed()
	}
	switch status.State {
	case disk.Stalled, disk.Failed:
		g.fail(fmt.Errorf("the disk of %s %s (%v): the process ends so that others take over; check the disk and start the node again",
			g.dir, status.State, status.Err))
	}
	if status.Level == disk.Low {
		g.shed()
	}
}

// Synced notes how long a sync of the Raft log took.
func (g *diskGuard) Synced(took time.Duration) { g.watchdog.Synced(g.dir, took) }

// Room is what the disk has, and what of it must stay free; without limit if nobody can tell.
func (g *diskGuard) Room() (free, kept uint64) {
	if g.watchdog == nil {
		return math.MaxUint64, 0
	}
	free, kept, err := g.watchdog.Room(g.dir)
	if err != nil {
		return math.MaxUint64, 0
	}
	return free, kept
}

// shed gives leaders away, in the background, one sweep at a time.
func (g *diskGuard) shed() {
	if !g.shedding.CompareAndSwap(false, true) {
		return
	}
	g.background.Go(func() {
		defer g.shedding.Store(false)
		if err := g.member.HandOver(g.life); err != nil && g.life.Err() == nil {
			g.log.Info("not all leaders could be moved away from a bad disk", zap.Error(err))
		}
	})
}

// RoomForBlocks refuses new blocks when space is short.
func (g *diskGuard) RoomForBlocks() error {
	if g.watchdog == nil {
		return nil
	}
	if _, level := g.watchdog.Worst(); level != disk.Normal {
		return fmt.Errorf("%w: the disk of node %s is almost full: free space, add nodes, or shorten retention", fault.ErrNotReady, g.host.NodeID())
	}
	return nil
}

// report is what the node's disk is like.
func (g *diskGuard) report() *nodev1.DiskReport {
	if g.watchdog == nil {
		return nil
	}
	folder := g.watchdog.Directories()[0]
	status, _ := g.watchdog.Status(folder)
	if whole, err := filepath.Abs(folder); err == nil {
		folder = whole
	}
	report := &nodev1.DiskReport{
		Folder:    fault.Reportable(folder),
		FreeBytes: status.FreeBytes, TotalBytes: status.TotalBytes,
		Level: nodev1.DiskReport_LEVEL_NORMAL, Health: nodev1.DiskReport_HEALTH_GOOD, Sync: int64(status.Sync),
	}
	switch status.Level {
	case disk.Low:
		report.Level = nodev1.DiskReport_LEVEL_LOW
	case disk.Full:
		report.Level = nodev1.DiskReport_LEVEL_FULL
	}
	switch status.State {
	case disk.Slow:
		report.Health = nodev1.DiskReport_HEALTH_SLOW
	case disk.Stalled, disk.Failed:
		report.Health = nodev1.DiskReport_HEALTH_STALLED
	}
	return report
}
