package index

import (
	"encoding/binary"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// A range moves to another group by copying its rows unchanged. So an index shard keeps its numbering, and its time bounds still
// include removed blocks. Only Record.Born and Record.Revision are rewritten, because they refer to entries of a group's Raft log.

// ShardsName returns the name of the root bucket that holds the index shards' buckets, whose names start with the shard's position in the hash space.
func ShardsName(keyspace clusterv1.Keyspace) []byte { return rootName(keyspace) }

// TimelineName is the root bucket of the timeline.
func TimelineName(keyspace clusterv1.Keyspace) []byte { return timelineName(keyspace) }

// TimelinePoint returns the position in the hash space of the index shard that a timeline row refers to.
func TimelinePoint(keyspace clusterv1.Keyspace, key []byte) (uint64, error) {
	row, err := decodeTimelineKey(keyspace, key)
	return row.shard.Point, err
}

// IsRecord reports whether key is that of an index shard's record row. A shard without a record counts as missing.
func IsRecord(key []byte) bool { return len(key) == 1 && key[0] == tagRecord }

// Portable returns an encoded record with Born and Revision cleared, so that it is the same in every group.
func Portable(record []byte) ([]byte, error) {
	r, err := DecodeRecord(record)
	r.Born, r.Revision = 0, 0
	return r.encode(), err
}

// Sums holds the number of blocks in a group's index shards, and the total size of their objects.
type Sums struct{ Blocks, ObjectBytes uint64 }

// Install writes one row of an index shard and updates sums. It creates the shard's bucket if needed. entry is the index of
// the Raft entry being applied.
func Install(tx *kv.Tx, keyspace clusterv1.Keyspace, shard, key, value []byte, entry uint64, sums *Sums) error {
	name, err := decodeShardKey(keyspace, shard)
	if err != nil {
		return err
	}
	root, err := tx.CreateBucketIfNotExists(rootName(keyspace))
	if err != nil {
		return err
	}
	rows := root.Bucket(shard)
	if rows == nil {
		if rows, err = root.CreateBucket(shard); err != nil {
			return err
		}
	}
	if !IsRecord(key) {
		return rows.Put(key, value)
	}
	record, err := DecodeRecord(value)
	if err != nil {
		return err
	}
	if stored := rows.Get(key); stored != nil {
		was, err := DecodeRecord(stored)
		if err != nil {
			return err
		}
		sums.Blocks -= was.Blocks
		sums.ObjectBytes -= was.ObjectBytes
	}
	sums.Blocks += record.Blocks
	sums.ObjectBytes += record.ObjectBytes
	if err := enlist(tx, name); err != nil { // add the shard to the partition list only now: a listed shard must have a record
		return err
	}
	// Start a new generation, so that readers and writers do not use anything that they cached for this shard.
	record.Born, record.Revision = entry, entry
	return rows.Put(key, record.encode())
}

// Uninstall deletes one row of an index shard. If key is empty or is the record's key, it deletes the whole shard.
func Uninstall(tx *kv.Tx, keyspace clusterv1.Keyspace, shard, key []byte, sums *Sums) error {
	root := tx.Bucket(rootName(keyspace))
	if root == nil {
		return nil
	}
	rows := root.Bucket(shard)
	if rows == nil {
		return nil
	}
	if len(key) > 0 && !IsRecord(key) {
		return rows.Delete(key)
	}
	name, err := decodeShardKey(keyspace, shard)
	if err != nil {
		return err
	}
	if stored := rows.Get([]byte{tagRecord}); stored != nil {
		was, err := DecodeRecord(stored)
		if err != nil {
			return err
		}
		sums.Blocks -= was.Blocks
		sums.ObjectBytes -= was.ObjectBytes
	}
	if err := delist(tx, name); err != nil {
		return err
	}
	return root.DeleteBucket(shard)
}

// Sweep removes an index shard's bucket if it has no rows.
func Sweep(tx *kv.Tx, keyspace clusterv1.Keyspace, shard []byte) error {
	root := tx.Bucket(rootName(keyspace))
	if root == nil {
		return nil
	}
	rows := root.Bucket(shard)
	if rows == nil {
		return nil
	}
	cursor := rows.LendingCursor()
	first, _ := cursor.First()
	cursor.Release()
	if first != nil {
		return nil
	}
	return root.DeleteBucket(shard)
}

// Forget evicts the index shards of a range from the cache. Call it when the range moves into or out of the group.
func (g *GroupCache) Forget(r *clusterv1.Range) {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	for element := c.recent.Front(); element != nil; {
		next := element.Next()
		key := element.Value.(*cachedShard).key
		if key.group == g.group && clusterv1.Keyspace(key.shard[0]) == r.GetKeyspace() && r.Contains(binary.BigEndian.Uint64([]byte(key.shard[1:9]))) {
			c.remove(element)
		}
		element = next
	}
}
