package statemachine

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/storage/kv"
)

// In data formats 1 and 2, a transfer holds only block ids, and its blocks wait in the index. This file keeps the two in step.

// keepIndexed stores a block in the index and its id in a transfer. It returns false if the block was already indexed.
func (d *decided) keepIndexed(transfer *raftlogv1.Transfer, id ulid.ULID, block *metastorev1.BlockMeta) (bool, error) {
	size := block.SizeVT() // take the size first, because fileBlock modifies the block
	added, err := d.fileBlock(index.OutboxKey(id, block.TenantName(), block.GetShard()), id, block)
	if added {
		transfer.Blocks = append(transfer.Blocks, id.String())
		transfer.Bytes += uint64(size)
	}
	return added, err
}

// removeIndexed removes the blocks of finished transfers from the index.
func (u *update) removeIndexed(stream uint32, tenant string, blocks []string) error {
	ids, err := parseIDs(blocks)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if _, err := u.removeBlock(index.OutboxKey(id, tenant, stream), id); err != nil {
			return err
		}
	}
	// Drop the outbox's index shards that are now empty. From now on, the tenant's group keeps the time bounds of the transferred data.
	for _, id := range ids {
		if err := u.index.Tidy(index.OutboxKey(id, tenant, stream)); err != nil {
			return err
		}
	}
	return nil
}

// indexedDeletions holds, by stream, the waiting blocks that a tenant's deletion must keep (see outbox.Writer.Younger), and those that it has removed.
type indexedDeletions map[uint32]struct{ younger, gone map[ulid.ULID]bool }

// deleteIndexed applies a tenant's deletion to an index shard of the outbox. Such blocks are not queued, so the compaction queue stays as it is.
func (d *deletion) deleteIndexed(key index.ShardKey) (changed bool, err error) {
	stream, known := d.indexed[key.Shard]
	if !known {
		if stream.younger, err = d.tables.outbox.Younger(key.Shard, key.Tenant, d.until); err != nil {
			return false, err
		}
		stream.gone = map[ulid.ULID]bool{}
		d.indexed[key.Shard] = stream
	}
	old, dropped, err := d.removeOld(key, stream.younger)
	for _, block := range old {
		stream.gone[block.ID] = true
	}
	return dropped || len(old) > 0, err
}

// forgetIndexed takes the blocks that deleteIndexed has removed off their transfers.
func (d *deletion) forgetIndexed() (err error) {
	for _, stream := range slices.Sorted(maps.Keys(d.indexed)) {
		if gone := d.indexed[stream].gone; err == nil && len(gone) > 0 {
			err = d.tables.outbox.Forget(stream, d.tenant, gone)
		}
	}
	return err
}

// numberIndexed sets the transfer numbers of blocks from outbox shards. The blocks are sorted, so the transfers of each stream and tenant are read once.
func numberIndexed(table outbox.View, blocks []*nodev1.EncodedBlock) error {
	for len(blocks) > 0 {
		stream, tenant, numbers := blocks[0].Shard, blocks[0].Tenant, map[string]uint64{}
		for entry, err := range table.Chain(stream, tenant) {
			if err != nil {
				return err
			}
			for _, id := range entry.GetBlocks() {
				numbers[id] = entry.Number
			}
		}
		for ; len(blocks) > 0 && blocks[0].Shard == stream && blocks[0].Tenant == tenant; blocks = blocks[1:] {
			b := blocks[0]
			b.Transfer = numbers[b.Id]
			if b.Transfer == 0 {
				return fmt.Errorf("block %s of tenant %q is in the outbox of stream %d, but in no transfer: inspect the store", b.Id, tenant, stream)
			}
		}
	}
	return nil
}

// indexedBlocks returns the blocks of all outbox shards.
func indexedBlocks(ctx context.Context, tx *kv.Tx) (map[outbox.Block]bool, error) {
	waiting := map[outbox.Block]bool{}
	return waiting, index.Waiting(ctx, tx, func(stream uint32, tenant string, id ulid.ULID) {
		waiting[outbox.Block{Stream: stream, Tenant: tenant, ID: id.String()}] = true
	})
}
