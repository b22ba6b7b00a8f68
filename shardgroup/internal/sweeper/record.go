package sweeper

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/statemachine"
)

// This file tells the bucket what retention has removed, so that a restore or a rebuild leaves it out. See package removed.

// recordTimeout bounds one write of a group's record.
const recordTimeout = 30 * time.Second

// notePass hands the outcome of a pass to keepRecord. The record gets the periods only if the index has nothing that is
// past them, because a block that awaits an approval, or that an undo has saved, must come back after a loss.
func (s *groupSweeper) notePass(mark *raftlogv1.RetentionMark, config retention.Config) {
	passed := removed.Record{}
	if mark != nil && len(s.pass.questions) == 0 {
		// Rounding down lets the record stay the same for hours.
		passed.Passed = time.Unix(0, mark.At).Add(-config.Grace).Truncate(retention.PartitionDuration).UTC()
		passed.Period, passed.Patterns = config.Periods.Default, config.Periods.Patterns.Keys
		passed.Periods = map[string]time.Duration{}
		maps.Copy(passed.Periods, config.Periods.Overrides)
		for tenant := range config.Periods.Doubts {
			passed.Periods[tenant] = 0
		}
		for tenant := range config.Record.TenantUndone {
			passed.Periods[tenant] = 0
		}
	}
	s.passed.Store(&passed)
	loops.Wake(s.swept)
}

// keepRecord rewrites the group's record after each sweep, removal and move that has changed it, until the context ends.
func (s *groupSweeper) keepRecord(ctx context.Context) {
	var ranges []*clusterv1.Range
	var last removed.Record
	for due := false; ctx.Err() == nil; {
		err := s.group.Inspect(func(v statemachine.View) error {
			if ranges != nil && !v.HasRanges(ranges) {
				s.passed.Store(&removed.Record{}) // No pass has seen the new tenants.
				due = true
			}
			ranges = v.Ranges
			return nil
		})
		if due && err == nil && s.node.records() {
			var record removed.Record
			if passed := s.passed.Load(); passed != nil && s.node.options.Bucket.Reconciled() {
				record = *passed
				record.Inherited = s.node.options.Bucket.InheritedAt()
			}
			err = s.node.record(ctx, s.group, record, &last)
			due = err != nil
		}
		if err != nil {
			s.log.Debug("the bucket has no record of the last sweep yet", zap.Error(err))
		}
		select {
		case <-s.swept:
			due = true
		case <-time.After(rangesInterval):
		case <-ctx.Done():
		}
	}
}

// records reports whether the node may write records now. A catch-up still needs those of the lost cluster.
func (s *Sweeper) records() bool {
	return s.options.Bucket.Store() != nil && s.options.Bucket.Allows() && !s.options.Cluster.Restoring()
}

// record adds a group's ranges and tombstones to a record, and writes it. If last is not nil, it holds what the caller has
// written before, and a needless write is skipped.
func (s *Sweeper) record(ctx context.Context, g *raft.Replica, record removed.Record, last *removed.Record) error {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	now := time.Now().UTC()
	// The read is linearizable, so that a deposed leader does not write tombstones that an undo has withdrawn.
	_, err := g.Read(ctx, statemachine.Inspect{Fn: func(v statemachine.View) error { return describe(v, &record) }})
	if err != nil {
		return err
	}
	if last != nil {
		// The record of a lost cluster must last until the rebuild, unless this cluster has removed something itself.
		premature := last.Ranges == nil && len(record.Objects)+len(record.Folders) == 0 && !s.options.Bucket.Reconciled()
		if premature || reflect.DeepEqual(record, *last) {
			return nil
		}
	}
	store, err := s.options.Bucket.Owned(ctx)
	if err == nil {
		err = record.Put(ctx, store, fmt.Sprintf("group-%d-%s", g.GroupID, s.options.Cluster.ClusterID()), now)
	}
	if err == nil && last != nil {
		*last = record
	}
	return err
}

func describe(v statemachine.View, record *removed.Record) error {
	for _, r := range v.Ranges {
		record.Ranges = append(record.Ranges, &clusterv1.RangeRef{Keyspace: r.Keyspace, Lo: r.Lo, Hi: r.Hi})
	}
	record.Folders = map[string]time.Time{}
	return v.Tombstones.All(func(t *raftlogv1.Tombstone) bool {
		if !retention.IsTombstoneName(t.Name) {
			return true
		}
		if t.CoversPartition() { // The names sort by time, so a folder's last tombstone covers the most.
			end := time.Unix(int64(t.Partition), 0).Add(retention.PartitionDuration).UTC()
			record.Folders[removed.Folder(t.Tenant, t.Shard)] = end
		}
		for _, text := range t.Blocks[:min(len(t.Blocks), removed.ObjectsMax-len(record.Objects))] {
			id, _ := metastorev1.ParseID(text) // Stored tombstones hold only valid ids.
			record.Objects = append(record.Objects, blockobject.Of(t.Tenant, t.Shard, t.Level, id).Name())
		}
		return true
	})
}
