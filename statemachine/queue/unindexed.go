package queue

import (
	"cmp"
	"iter"

	"github.com/skerrydb/skerry/statemachine/internal/heads"
)

// Unindexed blocks are queued in their head rows. A key's queue is either entirely in its head row or entirely in this table, and
// View merges both sources.

// withHeads merges the keys that are queued in head rows into a list of keys from the queue table.
func (v View) withHeads(level uint32, order heads.Order, from int64, table iter.Seq2[Waiting, error]) iter.Seq2[Waiting, error] {
	if level != heads.Level {
		return table
	}
	return func(yield func(Waiting, error) bool) {
		walk := heads.NewView(v.tx).Walk(order, from)
		defer walk.Release()
		for key, err := range table {
			if err == nil && !v.headsBefore(&walk, &key, yield) || !yield(key, err) || err != nil {
				return
			}
		}
		v.headsBefore(&walk, nil, yield)
	}
}

// headsBefore yields the walk's queues that sort before the parameter end, or all of them if end is nil. It reports whether the
// caller should continue.
func (v View) headsBefore(walk *heads.Walk, end *Waiting, yield func(Waiting, error) bool) bool {
	for ; walk.Valid; walk.Next() {
		pair := walk.Pair
		if end != nil && cmp.Or(cmp.Compare(walk.Oldest, end.Oldest), cmp.Compare(pair.Shard, end.Shard), cmp.Compare(pair.Tenant, end.Tenant)) > 0 {
			return true
		}
		blocks, err := heads.NewView(v.tx).QueuedOf(pair)
		if !yield(Waiting{Key{pair.Tenant, pair.Shard, heads.Level}, walk.Oldest, blocks}, err) || err != nil {
			return false
		}
	}
	if walk.Err != nil {
		yield(Waiting{}, walk.Err)
	}
	return walk.Err == nil
}

// blocksOfHead yields the blocks that a head row queues after a position. It returns false if the key's queue is in the table.
func (v View) blocksOfHead(key Key, after Place, yield func(Place, error) bool) bool {
	if key.Level != heads.Level || key.Tenant == "" {
		return false
	}
	head, err := heads.NewView(v.tx).Get(heads.Pair{Tenant: key.Tenant, Shard: key.Shard})
	if err != nil {
		yield(Place{}, err)
		return true
	}
	for _, block := range head.Blocks {
		later := after == Place{} || cmp.Or(cmp.Compare(block.At, after.At), block.ID.Compare(after.ID)) > 0
		if block.Queued && later && !yield(Place{block.At, block.ID}, nil) {
			break
		}
	}
	return head.Started && !head.Indexing
}
