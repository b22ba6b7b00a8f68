package compactor

import (
	"context"
	"fmt"

	"github.com/oklog/ulid/v2"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// removeEmptySegments removes segments whose tenants have all been deleted. Workers produce no result from such segments, so jobs for
// them would be scheduled again forever. The candidates are the source segments of jobs that ended without a result. If the removal
// fails, it is tried again when the next such job ends. It returns the ids of the removed segments.
func (p *polls) removeEmptySegments(ctx context.Context, ended []schedule.Completion) (all []string) {
	for shard, ids := range withoutResult(ended) {
		removed, err := p.removeEmptySegmentsOf(ctx, shard, ids)
		all = append(all, removed...)
		switch {
		case err != nil:
			p.log.Debug("segments of deleted tenants cannot be removed yet", zap.Uint32("shard", shard), zap.Error(err))
		case len(removed) > 0:
			p.log.Info("removed segments that held only deleted tenants", zap.Uint32("shard", shard), zap.Int("segments", len(removed)))
		}
	}
	return all
}

// withoutResult returns, by data shard, the source segments of jobs that ended without a result. Each shard gets at most as many
// segments as one removal command allows.
func withoutResult(ended []schedule.Completion) map[uint32][]string {
	found := map[uint32][]string{}
	for _, c := range ended {
		if c.Tenant != "" || c.Reason.Code != planner.CompletedEmpty {
			continue
		}
		for _, batch := range c.Return {
			if len(found[c.Shard])+len(batch.Blocks) <= statemachine.RemovalMax {
				found[c.Shard] = append(found[c.Shard], batch.Blocks...)
			}
		}
	}
	return found
}

func (p *polls) removeEmptySegmentsOf(ctx context.Context, shard uint32, names []string) ([]string, error) {
	m := p.options.Cluster.Map()
	if m == nil || len(names) == 0 {
		return nil, nil
	}
	owner := m.Lookup(clusterv1.BlockPoint("", shard))
	ref := &clusterv1.RangeRef{Keyspace: owner.GetKeyspace(), Lo: owner.GetLo(), Hi: owner.GetHi(), Epoch: owner.GetEpoch()}
	ids := make([]ulid.ULID, len(names))
	for i, name := range names {
		var err error
		if ids[i], err = metastorev1.ParseID(name); err != nil {
			return nil, err
		}
	}
	seen, err := datasetsOf(p.group, statemachine.GetBlocks{Context: ctx, Range: ref, Shard: shard, IDs: ids})
	if err != nil {
		return nil, err
	}
	added, err := datasetsOf(p.group, statemachine.GetBlocks{Context: ctx, Range: ref, Shard: shard, IDs: ids, Deleted: true})
	if err != nil {
		return nil, err
	}
	removal := &raftlogv1.RemoveBlocks{Shard: shard}
	for _, name := range names {
		// Keep a segment that was added without any datasets, because nothing is known about the content of its object.
		if left, known := seen[name]; known && left == 0 && added[name] > 0 {
			removal.Blocks = append(removal.Blocks, name)
		}
	}
	if len(removal.GetBlocks()) == 0 {
		return nil, nil
	}
	outcome, err := p.options.Deletions.Remove(ctx, &nodev1.RemoveBlocksRequest{GroupId: p.group.GroupID, Range: ref, Blocks: removal})
	return outcome.GetRemoved(), err
}

// datasetsOf returns the number of datasets in each segment. A stale read is safe, because the datasets of a deleted tenant never
// become visible again.
func datasetsOf(g *raft.Replica, query statemachine.GetBlocks) (map[string]int, error) {
	entries, err := g.ReadStale(query)
	if err != nil {
		return nil, err
	}
	datasets := map[string]int{}
	for _, encoded := range entries.([][]byte) {
		entry := &metastorev1.BlockMeta{}
		if err := entry.UnmarshalVT(encoded); err != nil {
			return nil, fmt.Errorf("a segment's entry: %w", err)
		}
		datasets[entry.GetId()] = len(entry.GetDatasets())
	}
	return datasets, nil
}
