package index

import (
	"encoding/binary"
	"math"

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

// Forget evicts the index shards of a range from the cache. Call it when the range moves out of the group.
func (g *GroupCache) Forget(r *clusterv1.Range) { g.evict(r) }

// evict removes the index shards of a range from the cache, and returns them.
func (g *GroupCache) evict(r *clusterv1.Range) []*cachedShard {
	return g.removeIf(func(name string) bool {
		return clusterv1.Keyspace(name[0]) == r.GetKeyspace() && r.Contains(binary.BigEndian.Uint64([]byte(name[1:9])))
	})
}

// arriving is the generation of a dictionary whose shard is still being copied. No record has it, so nobody uses that dictionary yet.
const arriving = math.MaxUint64

// Preload builds the dictionaries of a moving stream from its rows as they arrive, so that the first adds after the move need not load
// them. Call it for every row that a move installs. Only the segments of a partition that has not ended at now, in Unix seconds, are
// preloaded, because adds go there.
//
// The dictionary is always a prefix of the stored one: a row that follows a gap is skipped, and a row that replaces a loaded one,
// as after a renumbering at the source, restarts the dictionary.
func (g *GroupCache) Preload(keyspace clusterv1.Keyspace, shard, key, value []byte, now uint64) {
	if len(key) != 1+4 || key[0] != tagStrings && key[0] != tagSeries {
		return
	}
	of, err := decodeShardKey(keyspace, shard)
	if err != nil || !of.Segments() {
		return
	}
	name, number := shardName(of), int(binary.BigEndian.Uint32(key[1:]))
	current := of.Partition+PartitionSeconds > now
	d := g.dictionary(name, arriving, current)
	if number < d.count(key[0]) {
		d = newDictionary(arriving)
		g.keep(name, d)
	}
	if !current || number != d.count(key[0]) {
		return
	}
	// A malformed row leaves the dictionary unchanged. The first add then reads the row from the store, and reports it.
	d.mu.Lock()
	d.indexStrings()
	d.indexSeries()
	if key[0] == tagStrings {
		_ = d.appendStrings(value)
	} else {
		_ = d.appendSeries(value, 0)
	}
	d.mu.Unlock()
	g.grown(name, d)
}

// count returns the number of strings or of series, depending on the tag.
func (d *dictionary) count(tag byte) int {
	if tag == tagStrings {
		return len(d.strings)
	}
	return d.series.len()
}

// Adopt evicts the index shards of a range that has moved into the group, except the dictionaries that Preload has built.
func (g *GroupCache) Adopt(tx *kv.Tx, r *clusterv1.Range) {
	for _, cached := range g.evict(r) {
		d := cached.dictionary
		key, err := decodeShardKey(r.GetKeyspace(), []byte(cached.key.shard[1:]))
		if err != nil || d.born != arriving {
			continue
		}
		// Errors are left to the first add, because what is cached must not change the result of a command.
		shard, err := NewReader(tx, g).open(key)
		if err == nil && shard != nil && len(d.strings) <= int(shard.record.Strings)+1 && d.series.len() <= int(shard.record.Series) {
			d.born = shard.record.Born
			g.keep(cached.key.shard, d)
		}
	}
}

// keep puts a dictionary into the cache, in place of the shard's previous one.
func (g *GroupCache) keep(shard string, d *dictionary) {
	cost, _ := d.cost()
	g.cache.mu.Lock()
	defer g.cache.mu.Unlock()
	g.cache.put(&cachedShard{key: cacheKey{g.group, shard}, dictionary: d, bytes: cost})
}
