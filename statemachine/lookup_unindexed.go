package statemachine

import (
	"context"
	"iter"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// headsPerCheck is the number of head rows between two checks of the context.
const headsPerCheck = 1024

// searchHeads calls search for each unindexed block that overlaps the time range.
func (v *view) searchHeads(of []*heads.Head, time index.Bounds, search func(index.Encoded) error) error {
	var ids []ulid.ULID
	for _, head := range of {
		ids = ids[:0]
		for i := range head.Blocks {
			block := &head.Blocks[i]
			if block.MinTime <= time.Max && block.MaxTime >= time.Min {
				ids = append(ids, block.ID)
			}
		}
		err := heads.NewView(v.tx).Read(head, ids, func(_ ulid.ULID, encoded []byte) error {
			return search(index.Encoded{Tenant: head.Tenant, Shard: head.Shard, Block: encoded})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// tenantEntries is index.Entries for a tenant whose blocks may be unindexed. Unindexed blocks are returned exactly as received.
func (v *view) tenantEntries(q GetBlocks, take func([]byte) error) error {
	table := heads.NewView(v.tx)
	head, err := table.Get(heads.Pair{Tenant: q.Tenant, Shard: q.Shard})
	if err != nil {
		return err
	}
	unindexed := make(map[ulid.ULID][]byte, min(len(q.IDs), len(head.Blocks)))
	wanted := slices.DeleteFunc(head.IDs(), func(id ulid.ULID) bool { return !slices.Contains(q.IDs, id) })
	err = table.Read(head, wanted, func(id ulid.ULID, encoded []byte) error {
		unindexed[id] = slices.Clone(encoded)
		return nil
	})
	for rest := q.IDs; len(rest) > 0 && err == nil; {
		indexed := slices.IndexFunc(rest, func(id ulid.ULID) bool { return unindexed[id] != nil })
		if indexed == 0 {
			err, rest = take(unindexed[rest[0]]), rest[1:]
			continue
		}
		if indexed < 0 {
			indexed = len(rest)
		}
		err, rest = v.index.Entries(q.Context, q.Tenant, q.Shard, rest[:indexed], nil, take), rest[indexed:]
	}
	return err
}

// headsWithBlocks lists the head rows that have unindexed blocks, in point order, starting at the given point.
func headsWithBlocks(ctx context.Context, table heads.View, from uint64) iter.Seq2[*heads.Head, error] {
	return func(yield func(*heads.Head, error) bool) {
		looked := 0
		for head, err := range table.After(from) {
			looked++
			if err == nil && looked%headsPerCheck == 0 {
				err = turn.Await(ctx)
			}
			if head == nil && err == nil {
				continue
			}
			if !yield(head, err) || err != nil {
				return
			}
		}
	}
}

// withUnindexed finds the tenants that have unindexed blocks in the given part of the hash space, and appends them to the list.
func (v *view) withUnindexed(ctx context.Context, tenants []string, in points.Set) ([]string, error) {
	first, found := in.First(clusterv1.Keyspace_KEYSPACE_TENANT)
	if !found {
		return tenants, nil
	}
	last := ""
	for head, err := range headsWithBlocks(ctx, heads.NewView(v.tx), first) {
		if err != nil {
			return nil, err
		}
		if head.Tenant != last && in.Has(clusterv1.Keyspace_KEYSPACE_TENANT, head.Point()) {
			tenants, last = append(tenants, head.Tenant), head.Tenant
		}
	}
	return tenants, nil
}

// Unindexed summarises the unindexed blocks of a tenant and data shard.
type Unindexed struct {
	Tenant string
	Shard  uint32
	Point  uint64
	// Bytes is the size of the blocks' metadata.
	Blocks, Bytes uint64
	// Partition is the oldest partition that has one of the blocks, in Unix seconds.
	Partition uint64
}

// Unindexed lists the tenants and shards that have unindexed blocks, in point order, starting at the given point.
func (v View) Unindexed(ctx context.Context, from uint64) iter.Seq2[Unindexed, error] {
	return func(yield func(Unindexed, error) bool) {
		for head, err := range headsWithBlocks(ctx, v.heads, from) {
			if err != nil {
				yield(Unindexed{}, err)
				return
			}
			sum := Unindexed{Tenant: head.Tenant, Shard: head.Shard, Point: head.Point(), Partition: index.PartitionOf(head.Blocks[0].ID)}
			for _, block := range head.Blocks {
				sum.Blocks++
				sum.Bytes += uint64(block.Bytes)
				sum.Partition = min(sum.Partition, index.PartitionOf(block.ID))
			}
			if !yield(sum, nil) {
				return
			}
		}
	}
}
