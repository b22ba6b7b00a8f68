package sweeper

import (
	"context"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// indexedPerSweep limits the (tenant, shard) pairs whose blocks one sweep adds to the index. Later sweeps take the rest.
const indexedPerSweep = 10_000

// indexOld adds to the index those unindexed blocks that are old enough to expire, because retention looks only at index shards.
// Unindexed blocks are that old only if data arrived late or compaction has been stopped for hours.
func (s *groupSweeper) indexOld(ctx context.Context, now time.Time) error {
	newest := now.Add(-retention.PartitionDuration - min(s.node.options.Retention.Grace, retention.NewestKept)).Unix()
	newest -= newest % index.PartitionSeconds
	var search *covered
	var pairs []*raftlogv1.TenantShard
	err := s.group.Inspect(func(v statemachine.View) error {
		// The search reads a row of every tenant and shard. It is repeated only if a partition has become old, or an old
		// partition has got a block.
		search = &covered{Since: retention.Since{At: planner.Time(newest) * planner.Time(time.Second)}, applied: v.Applied, ranges: v.Ranges}
		old := func(partition uint64) bool { return int64(partition) <= newest }
		if s.indexed.fits(v) && s.indexed.At == search.At && !slices.ContainsFunc(v.ChangedAfter(s.indexed.applied), old) {
			return nil
		}
		if len(v.Moves) > 0 {
			search = nil
		}
		for blocks, err := range v.Unindexed(ctx, 0) {
			if err != nil || len(pairs) == indexedPerSweep {
				return err
			}
			if old(blocks.Partition) && v.Decides(blocks.Tenant, blocks.Shard) {
				pairs = append(pairs, &raftlogv1.TenantShard{Tenant: blocks.Tenant, Shard: blocks.Shard})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.indexed = nil
	if len(pairs) == 0 {
		s.indexed = search
	}
	for some := range slices.Chunk(pairs, statemachine.IndexPairsMax) {
		command := groups.Command{Kind: raftlogv1.Kind_KIND_INDEX_BLOCKS, Payload: &raftlogv1.IndexBlocks{Pairs: some}}
		_, err := s.node.options.Groups.Propose(ctx, s.group, command)
		if err != nil {
			return err
		}
	}
	return nil
}
