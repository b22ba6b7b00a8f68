package deletions

import (
	"cmp"
	"context"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// Piece is a part of a tenant's deletion: the data in a span, up to a cutoff in Unix milliseconds.
type Piece struct {
	Span  *clusterv1.RangeRef
	Until uint64
}

// Command returns the command that deletes the piece.
func (p Piece) Command(tenant string) groups.Command {
	deletion := &raftlogv1.DeleteTenant{Tenant: tenant, Until: p.Until}
	return groups.Command{Kind: raftlogv1.Kind_KIND_DELETE_TENANT, Range: p.Span, Payload: deletion}
}

// cutsMax lets a deletion end within its timeout, at the price of larger pieces. Slow commits allow far fewer cuts.
const cutsMax = 128

// Split divides a deletion into pieces for a group with the given PieceScale. Each is a part of the whole, and the last one is the
// whole. So an outdated view can make a piece larger, but cannot change what is deleted.
func (p Piece) Split(ctx context.Context, v statemachine.View, tenant string, scale int) ([]Piece, error) {
	items, err := p.items(ctx, v, tenant)
	if err != nil {
		return nil, err
	}
	total := 0
	for _, item := range items {
		total += item.cost
	}
	costMax := scale * max(groups.PieceCost, scale*total/cutsMax)
	part := func(lo, hi, until uint64) Piece {
		span := &clusterv1.RangeRef{Keyspace: p.Span.Keyspace, Lo: lo, Hi: hi, Epoch: p.Span.Epoch}
		return Piece{Span: span, Until: until}
	}
	// A group keeps a tenant's highest cutoff. The first piece sets it at a point that is unlikely to have data, so
	// that no earlier cutoff is ever recorded.
	pieces := []Piece{part(p.Span.Hi-1, p.Span.Hi, p.Until)}
	from, cost := p.Span.Lo, 0
	for _, item := range items {
		if cost += item.cost; cost < costMax {
			continue
		}
		if from < item.point {
			pieces = append(pieces, part(from, item.point, p.Until))
		}
		until := p.Until
		if p.Span.Keyspace == clusterv1.Keyspace_KEYSPACE_TENANT { // A stream's outbox knows only one cutoff.
			until = min(until, (item.partition+index.PartitionSeconds)*1000-1)
		}
		pieces = append(pieces, part(item.point, item.point+1, until))
		from = item.point
		cost = 0
	}
	if len(pieces) == 1 {
		return []Piece{p}, nil
	}
	return append(pieces, p), nil
}

// item is an index shard, or a queue of unindexed blocks.
type item struct {
	point, partition uint64
	cost             int
}

// items lists what the piece deletes, by point and then by partition.
func (p Piece) items(ctx context.Context, v statemachine.View, tenant string) (items []item, err error) {
	err = v.Index.EachOwned(p.Span.Keyspace, tenant, func(key index.ShardKey, _ index.Bounds) error {
		if !p.Span.Contains(key.Point) || key.Partition*1000 > p.Until {
			return nil
		}
		blocks, err := v.Index.BlocksIn(key)
		items = append(items, item{key.Point, key.Partition, groups.ShardCost + int(blocks)})
		return cmp.Or(err, ctx.Err())
	})
	if err != nil {
		return nil, err
	}
	if p.Span.Keyspace == clusterv1.Keyspace_KEYSPACE_TENANT {
		lo, hi := clusterv1.TenantSpan(tenant)
		for queue, err := range v.UnindexedBetween(ctx, lo, hi) {
			if err != nil {
				return nil, err
			}
			if queue.Tenant == tenant && p.Span.Contains(queue.Point) {
				items = append(items, item{queue.Point, queue.Partition, groups.IndexingCost * int(queue.Blocks)})
			}
		}
	}
	slices.SortFunc(items, func(a, b item) int {
		return cmp.Or(cmp.Compare(a.point, b.point), cmp.Compare(a.partition, b.partition))
	})
	return items, nil
}
