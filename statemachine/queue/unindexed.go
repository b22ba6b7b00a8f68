package queue

import (
	"cmp"
	"iter"

	"github.com/skerrydb/skerry/statemachine/internal/heads"
)

// Unindexed blocks are not in this table. They are queued in one "head row" per tenant and data shard (see package heads). Each queue
// is either entirely in its head row or entirely in this table, and View merges both sources.

// withHeads merges two lists of queues: those that are stored in the queue table, and those that are stored in head rows.
func (v View) withHeads(start Waiting, order heads.Order, table iter.Seq2[Waiting, error]) iter.Seq2[Waiting, error] {
	if start.Level != heads.Level {
		return table
	}
	return func(yield func(Waiting, error) bool) {
		walk := heads.NewView(v.tx).Walk(order, start.Oldest, heads.Pair{Tenant: start.Tenant, Shard: start.Shard})
		defer walk.Release()
		for key, err := range table {
			if err == nil && !v.headsBefore(&walk, &key, yield) || !yield(key, err) || err != nil {
				return
			}
		}
		v.headsBefore(&walk, nil, yield)
	}
}

// headsBefore yields the queues from a walk over head rows, as long as they sort before the given end. If that end is nil, it
// yields all remaining queues. It reports whether the caller should continue.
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

// blocksOfHead yields the queued blocks of a head row, starting after the given position. It returns false if the queue is stored
// in the queue table instead.
func (v View) blocksOfHead(key Key, after Place, yield func(Place, error) bool) bool {
	if key.Level != heads.Level || key.Tenant == "" {
		return false
	}
	head, err := heads.NewView(v.tx).Row(heads.Pair{Tenant: key.Tenant, Shard: key.Shard})
	if err != nil {
		yield(Place{}, err)
		return true
	}
	err = head.Each(func(block heads.Block) bool {
		later := after == Place{} || cmp.Or(cmp.Compare(block.At, after.At), block.ID.Compare(after.ID)) > 0
		return !block.Queued || !later || yield(Place{block.At, block.ID}, nil)
	})
	if err != nil {
		yield(Place{}, err)
		return true
	}
	return head.Started && !head.Indexing
}
