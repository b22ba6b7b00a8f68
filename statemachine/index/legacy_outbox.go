package index

import (
	"context"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// In data formats 1 and 2, the blocks of waiting transfers are stored in index shards of their own, called outbox shards.

// OutboxKey returns the index shard for a tenant's block that has not been transferred yet. Such a block stays in the stream
// keyspace, with the segments of its data shard.
func OutboxKey(id ulid.ULID, tenant string, shard uint32) ShardKey {
	return ShardKey{clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(shard), PartitionOf(id), shard, tenant}
}

// Outbox reports whether the shard holds a tenant's blocks that wait in a stream's outbox for their transfer.
func (k ShardKey) Outbox() bool {
	return k.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM && k.Tenant != ""
}

// listed reports whether the shard belongs in the partition list, through which retention and backups find shards. Both handle the
// blocks of an outbox shard only as part of their transfer, or after it.
func (k ShardKey) listed() bool { return !k.Outbox() }

// OutboxEntries is like Entries, for a tenant's blocks that wait in a stream's outbox.
func (r Reader) OutboxEntries(ctx context.Context, tenant string, shardNumber uint32, ids []ulid.ULID, fn func([]byte) error) error {
	return r.entries(ctx, ids, nil, func(id ulid.ULID) ShardKey { return OutboxKey(id, tenant, shardNumber) }, fn)
}

// Waiting returns the blocks that were found in outbox shards. The caller may set their transfer numbers before it calls Response.
func (s *BlockSearch) Waiting() []*nodev1.EncodedBlock { return s.unlisted }

// Waiting calls fn for each indexed block that waits in a stream's outbox, that is, each block stored under an OutboxKey.
func Waiting(ctx context.Context, tx *kv.Tx, fn func(stream uint32, tenant string, id ulid.ULID)) error {
	root := tx.Bucket(rootName(clusterv1.Keyspace_KEYSPACE_STREAM))
	if root == nil {
		return nil
	}
	return root.ForEachBucket(func(name []byte) error {
		key, err := decodeShardKey(clusterv1.Keyspace_KEYSPACE_STREAM, name)
		if err != nil || !key.Outbox() {
			return ctx.Err()
		}
		cursor := root.Bucket(name).Cursor()
		for k, _ := cursor.Seek([]byte{tagID}); len(k) == 1+16 && k[0] == tagID; k, _ = cursor.Next() {
			fn(key.Shard, key.Tenant, ulid.ULID(k[1:]))
		}
		return ctx.Err()
	})
}

// Tidy drops a shard if it has no blocks.
func (w *Writer) Tidy(key ShardKey) error {
	shard, err := w.openRecord(key)
	if shard == nil || err != nil || shard.record.Blocks > 0 {
		return err
	}
	_, _, err = w.Drop(key)
	return err
}
