package index

import (
	"encoding/binary"
	"fmt"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/statemachine/internal/ordered"
	"github.com/skerrydb/skerry/storage/kv"
)

// The partition list has one row, with an empty value, for each listed index shard. It is sorted by partition, tenant and data shard,
// so that callers can visit the shards by age:
//
//	partition (8) | tenant, ordered | shard (4)
var partitionsName = []byte("partitions")

func partitionKey(key ShardKey) []byte {
	row := binary.BigEndian.AppendUint64(nil, key.Partition)
	row = ordered.Append(row, key.Tenant)
	return binary.BigEndian.AppendUint32(row, key.Shard)
}

func enlist(tx *kv.Tx, key ShardKey) error {
	if !key.listed() {
		return nil
	}
	return buckets.Put(tx, partitionsName, partitionKey(key), nil)
}

func delist(tx *kv.Tx, key ShardKey) error {
	rows := tx.Bucket(partitionsName)
	if !key.listed() || rows == nil { // the list may be missing if a move has copied only part of a shard to a new group
		return nil
	}
	return rows.Delete(partitionKey(key))
}

func decodePartitionKey(row []byte) (ShardKey, error) {
	if len(row) < 8 {
		return ShardKey{}, errShardKey
	}
	tenant, rest, ok := ordered.Cut(row[8:])
	if !ok || len(rest) != 4 {
		return ShardKey{}, fmt.Errorf("%w: row %x of the partition list", errShardKey, row)
	}
	key := ShardKey{Partition: binary.BigEndian.Uint64(row), Tenant: tenant, Shard: binary.BigEndian.Uint32(rest)}
	key.Keyspace, key.Point = clusterv1.BlockPoint(tenant, key.Shard)
	return key, nil
}

// ShardInfo is an index shard's key and record.
type ShardInfo struct {
	ShardKey
	Record
}

// Partitions calls fn for each index shard that comes after the given key, until fn returns false. The shards are ordered by
// partition, tenant and data shard. The zero key starts at the first shard.
func (r Reader) Partitions(after ShardKey, fn func(ShardInfo) (bool, error)) error {
	rows := r.tx.Bucket(partitionsName)
	if rows == nil {
		return nil
	}
	cursor := rows.HeadCursor(nil) // retention deletes the first rows
	defer cursor.Release()
	var row []byte
	if after == (ShardKey{}) {
		row, _ = cursor.First()
	} else {
		row, _ = cursor.Seek(append(partitionKey(after), 0))
	}
	for ; row != nil; row, _ = cursor.Next() {
		info, err := r.listedShard(row)
		if err != nil {
			return err
		}
		if more, err := fn(info); err != nil || !more {
			return err
		}
	}
	return nil
}

// ShardsIn calls fn for each index shard of a tenant in one partition. The empty tenant selects all shards of the partition.
func (r Reader) ShardsIn(partition uint64, tenant string, fn func(ShardInfo) error) error {
	rows := r.tx.Bucket(partitionsName)
	if rows == nil {
		return nil
	}
	prefix := binary.BigEndian.AppendUint64(nil, partition)
	if tenant != "" {
		prefix = ordered.Append(prefix, tenant)
	}
	cursor := rows.PrefixCursor(prefix)
	defer cursor.Release()
	for row, _ := cursor.First(); row != nil; row, _ = cursor.Next() {
		info, err := r.listedShard(row)
		if err == nil {
			err = fn(info)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// listedShard reads the index shard that a row of the partition list names.
func (r Reader) listedShard(row []byte) (ShardInfo, error) {
	key, err := decodePartitionKey(row)
	if err != nil {
		return ShardInfo{}, err
	}
	shard, err := r.open(key)
	if err == nil && shard == nil {
		err = wrap(key, errRecord)
	}
	if err != nil {
		return ShardInfo{}, err
	}
	return ShardInfo{key, shard.record}, nil
}

// PartitionStarts lists the partitions that have index shards, with one seek for each.
func (r Reader) PartitionStarts() (starts []uint64) {
	rows := r.tx.Bucket(partitionsName)
	if rows == nil {
		return nil
	}
	cursor := rows.HeadCursor(nil)
	defer cursor.Release()
	for row, _ := cursor.First(); len(row) >= 8; {
		start := binary.BigEndian.Uint64(row)
		starts = append(starts, start)
		row, _ = cursor.Seek(binary.BigEndian.AppendUint64(nil, start+1))
	}
	return starts
}

// newestPartition returns the start of the last partition that has an index shard, or 0.
func (r Reader) newestPartition() uint64 {
	rows := r.tx.Bucket(partitionsName)
	if rows == nil {
		return 0
	}
	cursor := rows.Cursor()
	defer cursor.Release()
	if row, _ := cursor.Last(); len(row) >= 8 {
		return binary.BigEndian.Uint64(row)
	}
	return 0
}

// TenantsIn calls fn with the name and bounds of each tenant that has datasets in a segment shard. It goes in name order, and
// stops when fn returns false.
func (r Reader) TenantsIn(key ShardKey, fn func(tenant string, bounds Bounds) bool) error {
	shard, err := r.open(key)
	if shard == nil || err != nil {
		return err
	}
	if shard.record.Settled < shard.record.Next {
		if _, err := r.loadTerms(shard); err != nil {
			return err
		}
	}
	tenants, err := allTenants(shard.bucket, shard.terms, shard.record)
	if err != nil {
		return shard.wrap(err)
	}
	for _, t := range tenants {
		if !fn(t.tenant, t.Bounds) {
			return nil
		}
	}
	return nil
}

// OldestLive returns the start of the oldest partition that has blocks of the tenant and data shard, or false if there is
// none. The empty tenant selects segments.
func (r Reader) OldestLive(tenant string, shardNumber uint32) (partition uint64, found bool, err error) {
	return r.FirstLive(tenant, shardNumber, 0)
}

// FirstLive is like OldestLive, and ignores the partitions that start before the given time, in Unix seconds.
func (r Reader) FirstLive(tenant string, shardNumber uint32, from uint64) (partition uint64, found bool, err error) {
	keyspace, point := clusterv1.BlockPoint(tenant, shardNumber)
	root := r.tx.Bucket(rootName(keyspace))
	if root == nil {
		return 0, false, nil
	}
	cursor := root.Cursor()
	defer cursor.Release()
	for name, _ := cursor.Seek(ShardKey{Point: point, Partition: from}.encode()); name != nil; name, _ = cursor.Next() {
		key, err := decodeShardKey(keyspace, name)
		if err != nil || key.Point != point {
			return 0, false, err
		}
		if key.Tenant != tenant || key.Shard != shardNumber {
			continue
		}
		shard, err := r.open(key)
		if err != nil {
			return 0, false, err
		}
		if shard != nil && shard.record.Blocks > 0 {
			return key.Partition, true, nil
		}
	}
	return 0, false, nil
}

// Newest returns the greatest id of the blocks that a tenant and data shard has, or zero if it has none.
func (r Reader) Newest(tenant string, shardNumber uint32) (ulid.ULID, error) {
	keyspace, point := clusterv1.BlockPoint(tenant, shardNumber)
	root := r.tx.Bucket(rootName(keyspace))
	if root == nil {
		return ulid.ULID{}, nil
	}
	shards := root.PrefixCursor(binary.BigEndian.AppendUint64(nil, point))
	defer shards.Release()
	for name, _ := shards.Last(); name != nil; name, _ = shards.Prev() {
		key, err := decodeShardKey(keyspace, name)
		if err != nil {
			return ulid.ULID{}, err
		}
		if key.Tenant != tenant || key.Shard != shardNumber {
			continue
		}
		var newest ulid.ULID
		ids := root.Bucket(key.encode()).PrefixCursor([]byte{tagID})
		last, _ := ids.Last()
		if last != nil {
			copy(newest[:], last[1:])
		}
		ids.Release()
		if last != nil {
			return newest, nil
		}
	}
	return ulid.ULID{}, nil
}

// Newest is like Reader.Newest, and includes the writes made so far.
func (w *Writer) Newest(tenant string, shardNumber uint32) (ulid.ULID, error) {
	return NewReader(w.tx, w.cache).Newest(tenant, shardNumber)
}
