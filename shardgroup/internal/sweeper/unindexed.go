package sweeper

import (
	"context"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// indexedPerSweep limits the (tenant, shard) pairs whose blocks one sweep adds to the index. Later sweeps take the rest.
const indexedPerSweep = 10_000

// indexOld adds to the index those unindexed blocks that are old enough to expire, because retention looks only at index shards.
// Unindexed blocks are that old only if data arrived late or compaction has been stopped for hours.
func (s *groupSweeper) indexOld(ctx context.Context, now time.Time) error {
	newest := now.Add(-retention.PartitionDuration - s.node.options.Retention.Grace).Unix()
	var pairs []*raftlogv1.TenantShard
	err := s.group.Inspect(func(v statemachine.View) error {
		for blocks, err := range v.Unindexed(ctx, 0) {
			if err != nil || len(pairs) == indexedPerSweep {
				return err
			}
			if int64(blocks.Partition) <= newest && v.Decides(blocks.Tenant, blocks.Shard) {
				pairs = append(pairs, &raftlogv1.TenantShard{Tenant: blocks.Tenant, Shard: blocks.Shard})
			}
		}
		return nil
	})
	if err != nil {
		return err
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
