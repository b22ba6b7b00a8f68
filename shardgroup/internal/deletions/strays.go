package deletions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// straysAtOnce limits how many tombstones one command removes after they were handed to the groups that own them.
	straysAtOnce = 100
	// strayBlocks limits the blocks in one imported tombstone.
	strayBlocks = 1000
)

// sendStrays hands stray tombstones, which lie outside the group's ranges, to the groups that own them. It runs until the context
// ends. The owner stores each tombstone before this group removes it, so a crash only causes a repeated handover.
func (d *Deletions) sendStrays(ctx context.Context, g *raft.Replica) {
	failing := false
	for loops.Pause(ctx, d.options.Interval); ctx.Err() == nil; loops.Pause(ctx, d.options.Interval) {
		m := d.options.Cluster.Map()
		if m == nil || !d.options.Cluster.Supports(clusterv1.FeatureStrayHandover) {
			continue
		}
		err := d.sendStraysOnce(ctx, g, m)
		if err != nil && ctx.Err() == nil {
			d.strays.WithLabelValues("failed").Inc()
			if !failing {
				d.log.Warn("tombstones cannot be handed to their tenants' groups, will try again", zap.Uint64("group", g.GroupID), zap.Error(err))
			}
		}
		failing = err != nil
	}
}

// sendStraysOnce makes one pass over all stray tombstones. An owner that fails is skipped for the rest of the pass, and does not block
// the other owners.
func (d *Deletions) sendStraysOnce(ctx context.Context, g *raft.Replica, m *clusterv1.Map) error {
	var first error
	failed := map[uint64]bool{g.GroupID: true} // skip this group too: the map may already assign ranges to it that it has not received yet
	for query := (statemachine.ReadStrays{Max: straysAtOnce}); ; {
		started := time.Now()
		answer, err := g.ReadStale(query)
		strays, _ := answer.([]*raftlogv1.Tombstone)
		if len(strays) == 0 {
			// A search also reads the group's own tombstones of deleted tenants, which may be millions.
			loops.Pause(ctx, load.RepeatAfter(time.Since(started)))
			return cmp.Or(first, err)
		}
		sent := &raftlogv1.ForgetStrays{}
		for _, t := range strays {
			owner := m.Lookup(clusterv1.BlockPoint(t.GetTenant(), t.GetShard()))
			query.After = t.GetName()
			if failed[owner.GetGroupId()] {
				continue
			}
			if err := d.sendStray(ctx, g, owner, t); err != nil {
				failed[owner.GetGroupId()], first = true, cmp.Or(first, fmt.Errorf("group %d: %w", owner.GetGroupId(), err))
				continue
			}
			sent.Names = append(sent.Names, t.GetName())
		}
		if err := d.forgetStrays(ctx, g, sent); err != nil {
			return errors.Join(first, err)
		}
		d.strays.WithLabelValues("sent").Add(float64(len(sent.Names)))
	}
}

// sendStray imports a tombstone into the owning group, through any of its voters. The owner ignores the tombstone if the blocks that
// it names are in the owner's index. That is correct, because the blocks get a new tombstone when they leave that index.
func (d *Deletions) sendStray(ctx context.Context, from *raft.Replica, owner *clusterv1.Range, t *raftlogv1.Tombstone) error {
	request := &nodev1.ImportTombstonesRequest{
		GroupId: owner.GetGroupId(), Range: &clusterv1.RangeRef{Keyspace: owner.GetKeyspace(), Lo: owner.GetLo(), Hi: owner.GetHi(), Epoch: owner.GetEpoch()},
	}
	for blocks := range slices.Chunk(t.GetBlocks(), strayBlocks) {
		request.Tombstones = append(request.Tombstones, &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
			Name:   fmt.Sprintf("of group %d, part %d: %s", from.GroupID, len(request.Tombstones)+1, t.GetName()),
			Tenant: t.GetTenant(), Shard: t.GetShard(), CompactionLevel: t.GetLevel(), Blocks: blocks,
		}})
	}
	ctx, cancel := context.WithTimeout(ctx, from.Stretch(peers.ProposalTimeout))
	defer cancel()
	attempt := 0
	if _, err := d.options.Groups.Replica(owner.GetGroupId()); err != nil {
		attempt = rand.Int() // pick a random node, so that one node that is down does not fail every pass
	}
	node, err := d.options.Peers.ForGroup(owner.GetGroupId(), attempt)
	if err == nil {
		_, err = node.ImportTombstones(ctx, request)
	}
	return err
}

func (d *Deletions) forgetStrays(ctx context.Context, g *raft.Replica, sent *raftlogv1.ForgetStrays) error {
	if len(sent.GetNames()) == 0 {
		return nil
	}
	_, err := d.options.Groups.Propose(ctx, g, groups.Command{Kind: raftlogv1.Kind_KIND_FORGET_STRAYS, Payload: sent})
	return err
}
