package index

import (
	"bytes"
	"errors"
	"iter"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

// A backup stores index shards row by row, in the same way as a range move sends them.

// savedBytes is the approximate maximum size of one backup item.
const savedBytes = 128 << 10

func (k ShardKey) saved() *raftlogv1.Saved {
	return &raftlogv1.Saved{Keyspace: k.Keyspace, Tenant: []byte(k.Tenant), Shard: k.Shard}
}

// Families makes all rows that Save reads of a partition one family, whose id is the partition's start.
func Families() []kv.Members {
	return []kv.Members{
		{Bucket: partitionsName},
		{Bucket: rootName(clusterv1.Keyspace_KEYSPACE_TENANT), Offset: 8},
		{Bucket: rootName(clusterv1.Keyspace_KEYSPACE_STREAM), Offset: 8},
	}
}

var errEnough = errors.New("index: the caller wants no more items")

// Save yields the rows of a partition's index shards for a backup. It includes a shard only if the given function returns true
// for the shard's keyspace and point. It skips shards that are not in the partition list.
func (r Reader) Save(partition uint64, at func(clusterv1.Keyspace, uint64) bool) iter.Seq2[*raftlogv1.Saved, error] {
	return func(yield func(*raftlogv1.Saved, error) bool) {
		err := r.ShardsIn(partition, "", func(shard ShardInfo) error {
			if at(shard.Keyspace, shard.Point) && !r.saveShard(shard, yield) {
				return errEnough
			}
			return nil
		})
		if err != nil && !errors.Is(err, errEnough) {
			yield(nil, err)
		}
	}
}

func (r Reader) saveShard(shard ShardInfo, yield func(*raftlogv1.Saved, error) bool) bool {
	cursor := r.tx.PresumedBucket(rootName(shard.Keyspace), shard.ShardKey.encode()).Cursor()
	defer cursor.Release()
	for k, v := cursor.First(); k != nil; {
		rows := &raftlogv1.SavedRows{Partition: shard.Partition}
		for size := 0; k != nil && size < savedBytes; k, v = cursor.Next() {
			if IsRecord(k) {
				shard.Born, shard.Revision = 0, 0
				v = shard.Record.encode()
			}
			rows.Keys, rows.Values, size = append(rows.Keys, k), append(rows.Values, v), size+len(k)+len(v)
		}
		if k == nil {
			rows.Blocks = shard.Blocks
		}
		item := shard.saved()
		item.Item = (&raftlogv1.Saved_Rows{Rows: rows})
		if !yield(item, nil) {
			return false
		}
	}
	return true
}

// SaveTimeline yields the timeline rows of the shards that Save includes, and reports whether it has reached their end.
func (r Reader) SaveTimeline(keyspace clusterv1.Keyspace, at func(clusterv1.Keyspace, uint64) bool, yield func(*raftlogv1.Saved, error) bool) bool {
	rows := r.tx.Bucket(timelineName(keyspace))
	if rows == nil {
		return true
	}
	cursor := rows.LendingCursor()
	defer cursor.Release()
	for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
		row, err := decodeTimelineKey(keyspace, k)
		if err == nil && (!row.shard.listed() || !at(keyspace, row.shard.Point)) {
			continue
		}
		item := row.shard.saved()
		item.Item = (&raftlogv1.Saved_Timeline{Timeline: bytes.Clone(k)})
		if !yield(item, err) || err != nil {
			return false
		}
	}
	return true
}

var errSaved = errors.New("index: malformed rows in a backup item")

// CheckSaved validates an item produced by Save, and returns an error if Restore would fail on it.
func CheckSaved(item *raftlogv1.Saved) error {
	rows := item.GetRows()
	if rows == nil {
		if len(item.GetTimeline()) > kv.MaxKeySize {
			return errSaved
		}
		_, err := decodeTimelineKey(item.GetKeyspace(), item.GetTimeline())
		return err
	}
	keyspace, _ := clusterv1.BlockPoint(string(item.GetTenant()), item.GetShard())
	if keyspace != item.GetKeyspace() || len(rows.GetKeys()) != len(rows.GetValues()) {
		return errSaved
	}
	for i, key := range rows.GetKeys() {
		if len(key) == 0 || len(key) > kv.MaxKeySize {
			return errSaved
		}
		if !IsRecord(key) {
			continue
		}
		if _, err := DecodeRecord(rows.GetValues()[i]); err != nil {
			return err
		}
	}
	return nil
}

// Restore writes an item produced by Save to the index; see Install.
func Restore(tx *kv.Tx, item *raftlogv1.Saved, entry uint64, sums *Sums) error {
	rows := item.GetRows()
	if rows == nil {
		return buckets.Put(tx, timelineName(item.GetKeyspace()), item.GetTimeline(), nil)
	}
	shard := ShardKey{item.GetKeyspace(), item.Point(), rows.GetPartition(), item.GetShard(), string(item.GetTenant())}.encode()
	for i, key := range rows.GetKeys() {
		if err := Install(tx, item.GetKeyspace(), shard, key, rows.GetValues()[i], entry, sums); err != nil {
			return err
		}
	}
	return nil
}
