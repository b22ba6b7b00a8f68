package statemachine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// Blocks of compaction level 1 that arrive in a transfer stay outside the index. They are listed in one "head row" per tenant and data
// shard (see package heads). The commands that accept transfers and compact blocks work directly on these unindexed blocks. Any other
// command that changes a tenant's data shard first moves all its unindexed blocks into the index.

// IndexPairsMax limits the pairs of tenant and shard in one INDEX_BLOCKS command, so that applying the command is quick.
const IndexPairsMax = 8

// usesHeads reports whether the group has applied a command of data format 9, in which blocks can stay unindexed.
func (u *update) usesHeads() bool { return clusterv1.FeatureUnindexedBlocks.In(u.header.format) }

// startedHead returns the head row of a tenant and shard, or nil if that tenant and shard cannot have unindexed blocks. It also
// returns nil while their range is moving, because the rows must not change while the move compares the source group with the
// target group.
func (u *update) startedHead(tenant string, shard uint32) (*heads.Open, error) {
	if tenant == "" || !u.usesHeads() || u.decides(tenant, shard) != nil {
		return nil, nil
	}
	head, err := u.heads.Open(heads.Pair{Tenant: tenant, Shard: shard})
	if err != nil || !head.Started {
		return nil, err
	}
	return head, nil
}

// prepareHead prepares a head row for new blocks. The first call converts the row to data format 9. The conversion costs three
// seeks to compute head.Floor, and one read of the compaction queue.
func (u *update) prepareHead(head *heads.Open) error {
	if !head.Started {
		indexed, err := u.index.Newest(head.Tenant, head.Shard)
		if err != nil {
			return err
		}
		deleted, buried := u.tables.tombstones.Newest(head.Tenant, head.Shard)
		head.Started, head.Indexing = true, true
		head.Raise(indexed)
		head.Raise(deleted)
		head.Raise(u.tables.replaced.Newest(replaced.Owner(head.Pair)))
		if buried > 0 {
			head.Raise(lastOfPartition(buried))
		}
	}
	if !head.Indexing {
		return nil
	}
	queued, err := u.tables.queue.Len(queue.Key{Tenant: head.Tenant, Shard: head.Shard, Level: heads.Level})
	head.Indexing = queued > 0
	return err
}

// lastOfPartition returns the greatest id in a partition.
func lastOfPartition(partition uint64) ulid.ULID {
	last := ulid.ULID(slices.Repeat([]byte{0xff}, len(ulid.ULID{})))
	_ = last.SetTime(endOfPartition(partition)) // if the time is too large, last stays the greatest possible id
	return last
}

// endOfPartition returns the last millisecond of a partition.
func endOfPartition(partition uint64) uint64 {
	return (min(partition, ulid.MaxTime())+index.PartitionSeconds)*1000 - 1
}

// addTombstone stores a tombstone. It also raises Floor in the head row of the same tenant and shard, so that Floor remains an
// upper bound on the ids of blocks that have a tombstone.
func (u *update) addTombstone(t *raftlogv1.Tombstone) error {
	if len(u.leaving) > 0 && !t.CoversPartition() {
		t.Services = u.servicesOf(t.GetBlocks())
	}
	err := u.tables.tombstones.Add(t)
	if err != nil {
		return err
	}
	head, err := u.startedHead(t.GetTenant(), t.GetShard())
	if head == nil {
		return err
	}
	if t.CoversPartition() {
		head.Raise(lastOfPartition(t.GetPartition()))
	}
	for _, text := range t.GetBlocks() {
		id, err := ulid.ParseStrict(text)
		if err != nil {
			return err
		}
		head.Raise(id)
	}
	return nil
}

// holder returns the head row that lists an unindexed block, or nil if there is none.
func (u *update) holder(tenant string, shard uint32, id ulid.ULID) (*heads.Open, error) {
	head, err := u.startedHead(tenant, shard)
	if head == nil || !head.Has(id) {
		return nil, err
	}
	return head, nil
}

// hasBlock reports whether the group has a block, indexed or not.
func (u *update) hasBlock(tenant string, shard uint32, id ulid.ULID) (bool, error) {
	head, err := u.holder(tenant, shard, id)
	if head != nil || err != nil {
		return head != nil, err
	}
	return u.index.Has(index.KeyOf(id, tenant, shard), id), nil
}

// indexBlocksOf moves a head row's blocks into the index. Queued blocks also move to the queue table, and keep their order.
func (u *update) indexBlocksOf(head *heads.Open) error {
	u.indexed += head.Len()
	var decoder metastorev1.BlockDecoder // u.blocks may still hold the block that is being added
	for range head.Len() {
		entry := head.Blocks[0] // Removing a block brings the next page into the head row.
		encoded, err := head.Read(entry.ID)
		if err != nil {
			return err
		}
		block, err := decoder.Decode(encoded)
		if err == nil {
			err = metastorev1.ValidateBlock(block)
		}
		if err != nil {
			return fmt.Errorf("unindexed block %s of tenant %q: %w", entry.ID, head.Tenant, err)
		}
		key := index.KeyOf(entry.ID, head.Tenant, head.Shard)
		_, err = u.removeBlock(key, entry.ID)
		if err != nil {
			return err
		}
		_, err = u.fileBlock(key, entry.ID, block)
		if err == nil && entry.Queued {
			head.Indexing = true
			err = u.tables.queue.Push(queue.Key{Tenant: head.Tenant, Shard: head.Shard, Level: heads.Level}, entry.ID, entry.At)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueHead returns the head row that may hold the given compaction queue, or nil if no head row can hold it.
func (u *update) queueHead(key queue.Key) (*heads.Open, error) {
	if key.Level != heads.Level {
		return nil, nil
	}
	return u.startedHead(key.Tenant, key.Shard)
}

// enqueue adds a block to the queue table. It first indexes the unindexed blocks of the same tenant and shard, so that one
// compaction queue is never split between the head row and the queue table.
func (u *update) enqueue(key queue.Key, id ulid.ULID, at int64) error {
	if key.Level >= queue.Levels {
		return nil // a block of the last level has no queue; it gets here if it is new, or its rewrite has ended without a result
	}
	head, err := u.queueHead(key)
	if err != nil {
		return err
	}
	if head != nil && (!head.Indexing || len(head.Blocks) > 0) {
		head.Indexing = true
		head.Changed()
		err = u.indexBlocksOf(head)
		if err != nil {
			return err
		}
	}
	return u.tables.queue.Push(key, id, at)
}

// allQueued reports whether all the given blocks are in the given compaction queue.
func (u *update) allQueued(key queue.Key, ids []ulid.ULID) (bool, error) {
	head, err := u.queueHead(key)
	if err != nil {
		return false, err
	}
	if head == nil || head.Indexing {
		return u.tables.queue.HasAll(key, ids)
	}
	return !slices.ContainsFunc(ids, func(id ulid.ULID) bool { return !head.Queues(id) }), nil
}

// dequeue takes blocks out of the given compaction queue.
func (u *update) dequeue(key queue.Key, ids []ulid.ULID) error {
	head, err := u.queueHead(key)
	if err != nil {
		return err
	}
	if head == nil || head.Indexing {
		return u.tables.queue.Take(key, ids)
	}
	return head.Take(ids)
}

var errPairs = errors.New("malformed list of tenants and shards")

// indexBlocks indexes the unindexed blocks of the given tenants and shards, so that retention sees them. It skips moving ranges.
func indexBlocks(u *update, _ *raftlogv1.Command, request *raftlogv1.IndexBlocks) (*raftlogv1.Result, error) {
	tooLong := func(pair *raftlogv1.TenantShard) bool { return len(pair.GetTenant()) > metastorev1.MaxTenantBytes }
	if len(request.GetPairs()) > IndexPairsMax || slices.ContainsFunc(request.GetPairs(), tooLong) {
		return results.Invalid(errPairs), nil
	}
	if _, err := u.openCompaction(); err != nil {
		return nil, err
	}
	for _, pair := range request.GetPairs() {
		head, err := u.startedHead(pair.GetTenant(), pair.GetShard())
		if head != nil {
			err = u.indexBlocksOf(head)
		}
		if err != nil {
			return nil, err
		}
	}
	return results.OK(), nil
}
