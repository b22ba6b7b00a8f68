package statemachine

import (
	"context"
	"iter"

	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// headsPerCheck is the number of lists of unindexed blocks (head rows) that a read handles between two checks of its context.
const headsPerCheck = 1024

// headsWithBlocks yields the non-empty lists of unindexed blocks in hash order, at the positions [lo, hi).
func headsWithBlocks(ctx context.Context, table heads.View, lo, hi uint64) iter.Seq2[*heads.Head, error] {
	return func(yield func(*heads.Head, error) bool) {
		var looked turn.Counter
		for head, err := range table.Between(lo, hi) {
			err = looked.Step(ctx, headsPerCheck, err)
			if head == nil && err == nil {
				continue
			}
			if !yield(head, err) || err != nil {
				return
			}
		}
	}
}

// Unindexed summarises the unindexed blocks of a tenant and data shard.
type Unindexed struct {
	Tenant string
	Shard  uint32
	Point  uint64
	// Bytes is the size of the blocks' metadata.
	Blocks, Bytes uint64
	ObjectBytes   uint64
	// Partition is the oldest partition that has one of the blocks, in Unix seconds.
	Partition uint64
}

// Unindexed lists the tenants and shards that have unindexed blocks in hash order, starting at the given position in the hash space.
func (v View) Unindexed(ctx context.Context, from uint64) iter.Seq2[Unindexed, error] {
	return v.UnindexedBetween(ctx, from, 0)
}

// UnindexedBetween is like Unindexed, but ends before the position hi, unless that is 0.
func (v View) UnindexedBetween(ctx context.Context, lo, hi uint64) iter.Seq2[Unindexed, error] {
	return func(yield func(Unindexed, error) bool) {
		for head, err := range headsWithBlocks(ctx, v.heads, lo, hi) {
			if err == nil && v.Decides(head.Tenant, head.Shard) {
				head, err = head.Whole()
			}
			if err != nil {
				yield(Unindexed{}, err)
				return
			}
			sum := Unindexed{Tenant: head.Tenant, Shard: head.Shard, Point: head.Point(), Partition: index.PartitionOf(head.Blocks[0].ID)}
			for _, block := range head.Blocks {
				sum.Blocks++
				sum.Bytes += uint64(block.Bytes)
				sum.ObjectBytes += block.ObjectBytes
				sum.Partition = min(sum.Partition, index.PartitionOf(block.ID))
			}
			if !yield(sum, nil) {
				return
			}
		}
	}
}

// UnindexedCount returns the number of unindexed blocks of a tenant and data shard. It reads one row.
func (v View) UnindexedCount(tenant string, shard uint32) (int, error) {
	head, err := v.heads.Row(heads.Pair{Tenant: tenant, Shard: shard})
	if err != nil {
		return 0, err
	}
	return head.Len(), nil
}
