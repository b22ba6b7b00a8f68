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

// blocksPerCommand limits the blocks that one command indexes, unless one pair has more, so that applying it is quick.
const blocksPerCommand = groups.PieceCost / groups.IndexingCost

// indexOld adds to the index those unindexed blocks that retention may remove, because it looks only at index shards.
// Unindexed blocks are that old only if data arrived late or compaction has been stopped for hours.
func (s *groupSweeper) indexOld(ctx context.Context, now time.Time) error {
	periods, err := s.node.InForce()
	if err != nil {
		return err
	}
	closed := now.Add(-retention.PartitionDuration - min(s.node.options.Retention.Grace, retention.NewestKept))
	newest := closed.Unix() - closed.Unix()%index.PartitionSeconds
	var search *covered
	var due []statemachine.Unindexed
	err = s.group.Inspect(func(v statemachine.View) error {
		// The search reads a row of every tenant and shard. It is repeated only if a partition has become old, or an old
		// partition has got a block, or had one.
		search = &covered{Since: retention.Since{At: planner.Time(newest) * planner.Time(time.Second)}, applied: v.Applied, ranges: v.Ranges}
		old := func(partition uint64) bool { return int64(partition) <= newest }
		if s.indexed.fits(v) && s.indexed.At == search.At && !slices.ContainsFunc(v.ChangedAfter(s.indexed.applied), old) {
			return nil
		}
		// The search skips moving ranges, and nothing marks their partitions as changed if the move is given up.
		if len(v.Moves) > 0 {
			search = nil
		}
		for blocks, err := range v.Unindexed(ctx, 0) {
			if err != nil || len(due) == indexedPerSweep {
				return err
			}
			if !old(blocks.Partition) || !v.Decides(blocks.Tenant, blocks.Shard) {
				continue
			}
			search = nil // Time or a new limit can make these blocks due without any write, so the next sweep looks again.
			if mayRemove(periods, blocks, closed) {
				due = append(due, blocks)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.indexed = search
	for len(due) > 0 {
		request := &raftlogv1.IndexBlocks{}
		for blocks := uint64(0); len(due) > 0 && len(request.Pairs) < statemachine.IndexPairsMax && blocks < blocksPerCommand; {
			request.Pairs = append(request.Pairs, &raftlogv1.TenantShard{Tenant: due[0].Tenant, Shard: due[0].Shard})
			blocks += due[0].Blocks
			due = due[1:]
		}
		command := groups.Command{Kind: raftlogv1.Kind_KIND_INDEX_BLOCKS, Payload: request}
		if _, err := s.node.options.Groups.Propose(ctx, s.group, command); err != nil {
			return err
		}
	}
	return nil
}

// mayRemove reports whether a size limit or a period may remove some of a pair's unindexed blocks, given the start of
// the newest partition that could be closed. Indexing other blocks would only make a long backlog dearer.
func mayRemove(periods retention.Periods, blocks statemachine.Unindexed, closed time.Time) bool {
	period := periods.Of(blocks.Tenant)
	expired := period > 0 && int64(blocks.Partition) <= closed.Add(-period).Unix()
	return expired || periods.BytesOf(blocks.Tenant) > 0
}
