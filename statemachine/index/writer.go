package index

import (
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Writer modifies the index in one transaction. It keeps the shards that it touches in memory, and writes each shard's record
// and timeline rows once, in Flush.
type Writer struct {
	tx     *kv.Tx
	cache  *GroupCache
	shards map[ShardKey]*openShard
	// order lists the open shards in order of first use, so that Flush is deterministic.
	order []*openShard
	// hidden maps each deleted tenant to the time, in Unix milliseconds, up to which its datasets in segments are hidden; see Hide.
	hidden map[string]uint64
}

// NewWriter returns a writer for a write transaction. Call Flush before the transaction commits. If the transaction does not
// commit, call cache.Clear, because the writer takes its state out of the cache and Flush puts the changed state back.
func NewWriter(tx *kv.Tx, cache *GroupCache) *Writer {
	return &Writer{tx: tx, cache: cache, shards: map[ShardKey]*openShard{}}
}

// Add adds a block to the shard with the given key (see KeyOf). The parameter entry is the index of the Raft entry
// being applied. Add returns false and changes nothing if the block already exists. The block must be valid
// (metastorev1.ValidateBlock), and Add modifies it, so the caller must not reuse it.
func (w *Writer) Add(key ShardKey, id ulid.ULID, block *metastorev1.BlockMeta, entry uint64) (bool, error) {
	shard, err := w.open(key, entry)
	if err != nil {
		return false, err
	}
	if shard.has(id) {
		return false, nil
	}
	return true, shard.wrap(shard.add(id, block, entry))
}

// Create creates a shard unless it exists. The shard is vacant until it gets its first block: it has no bounds and no
// row in the timeline, so only scans of its partition find it.
func (w *Writer) Create(key ShardKey, entry uint64) error {
	if w.exists(key) {
		return nil
	}
	shard, err := w.open(key, entry)
	if err == nil {
		shard.record.Vacant = true
	}
	return err
}

// Has reports whether the shard contains the block.
func (w *Writer) Has(key ShardKey, id ulid.ULID) bool {
	if shard, open := w.shards[key]; open {
		return shard.has(id)
	}
	bucket := w.tx.BucketAt(rootName(key.Keyspace), key.encode())
	return bucket != nil && bucket.Get(idKey(id)) != nil
}

// Present is like Has, but opens the shard for writing and caches the lookup for a following Remove.
func (w *Writer) Present(key ShardKey, id ulid.ULID, entry uint64) (bool, error) {
	if !w.exists(key) {
		return false, nil
	}
	shard, err := w.open(key, entry)
	if err != nil {
		return false, err
	}
	return shard.has(id), nil
}

// Entry returns a block, encoded as metastore.v1.BlockMeta, or nil if it does not exist.
func (w *Writer) Entry(key ShardKey, id ulid.ULID, entry uint64) ([]byte, error) {
	if present, err := w.Present(key, id, entry); !present || err != nil {
		return nil, err
	}
	s := w.shards[key]
	h, err := readHead(s.bucket.Get(append([]byte{tagBlock}, s.number(id)...)))
	if err != nil {
		return nil, s.wrap(err)
	}
	return newExporter(s.dictionary.terms(s.record)).whole(h, nil)
}

// Remove removes a block and returns the size of its object, or false if the block does not exist. The parameter entry is the index
// of the Raft entry being applied. The shard and its bounds remain even if the shard becomes empty. Unused strings and series are
// reclaimed once most of the shard's blocks have been removed.
func (w *Writer) Remove(key ShardKey, id ulid.ULID, entry uint64) (objectBytes uint64, existed bool, err error) {
	if !w.exists(key) {
		return 0, false, nil
	}
	shard, err := w.open(key, entry)
	if err != nil {
		return 0, false, err
	}
	stored := shard.number(id)
	if stored == nil {
		return 0, false, nil
	}
	objectBytes, err = shard.remove(id, stored, entry)
	return objectBytes, true, shard.wrap(err)
}

// Revision returns a shard's revision, or false if the shard does not exist.
func (w *Writer) Revision(key ShardKey) (uint64, bool, error) {
	shard, err := w.openRecord(key)
	if shard == nil || err != nil {
		return 0, false, err
	}
	return shard.record.Revision, true, nil
}

// OldestLive is like Reader.OldestLive, and includes the writes made so far.
func (w *Writer) OldestLive(tenant string, shardNumber uint32) (partition uint64, found bool, err error) {
	if err := w.Flush(); err != nil {
		return 0, false, err
	}
	return NewReader(w.tx, w.cache).OldestLive(tenant, shardNumber)
}

// Drop removes a whole shard, and returns the number of its blocks and the total size of their objects. A missing shard counts
// as empty.
func (w *Writer) Drop(key ShardKey) (blocks, objectBytes uint64, err error) {
	shard, err := w.openRecord(key)
	if shard != nil && err == nil && shard.record.Settled < shard.record.Next {
		shard, err = w.open(key, shard.record.Revision)
	}
	if shard == nil || err != nil {
		return 0, 0, err
	}
	if err := shard.leaveTimeline(w.tx); err != nil {
		return 0, 0, shard.wrap(err)
	}
	if err := delist(w.tx, key); err != nil {
		return 0, 0, err
	}
	delete(w.shards, key)
	w.order = slices.DeleteFunc(w.order, func(other *openShard) bool { return other == shard })
	blocks, objectBytes = shard.record.Blocks, shard.record.ObjectBytes
	return blocks, objectBytes, w.tx.Bucket(rootName(key.Keyspace)).DeleteBucket(key.encode())
}

// openRecord returns a shard without loading more than its record, or nil if the shard does not exist.
func (w *Writer) openRecord(key ShardKey) (*openShard, error) {
	if shard, open := w.shards[key]; open {
		return shard, nil
	}
	bucket := w.tx.BucketAt(rootName(key.Keyspace), key.encode())
	if bucket == nil {
		return nil, nil
	}
	shard := &openShard{key: key, name: shardName(key), bucket: bucket}
	rows := newRowCursor(bucket)
	defer rows.cursor.Release()
	return shard, shard.wrap(shard.loadRecord(rows))
}

func (w *Writer) exists(key ShardKey) bool {
	return w.shards[key] != nil || w.tx.BucketAt(rootName(key.Keyspace), key.encode()) != nil
}

// shardName returns a shard's cache key. Unlike the bucket's name, it includes the keyspace.
func shardName(key ShardKey) string {
	return string(append([]byte{byte(key.Keyspace)}, key.encode()...))
}

// open returns a shard for writing, and creates it if it does not exist.
func (w *Writer) open(key ShardKey, entry uint64) (*openShard, error) {
	if shard, ok := w.shards[key]; ok {
		return shard, nil
	}
	root, err := w.tx.CreateBucketIfNotExists(rootName(key.Keyspace))
	if err != nil {
		return nil, err
	}
	shard := &openShard{key: key, name: shardName(key), hidden: w.hidden}
	shard.bucket = root.Bucket(key.encode())
	if shard.bucket == nil {
		if shard.bucket, err = root.CreateBucket(key.encode()); err != nil {
			return nil, err
		}
		if err := enlist(w.tx, key); err != nil {
			return nil, err
		}
		shard.begin(entry)
		shard.writing.allTenants = true
	} else if err = shard.load(w.cache); err != nil {
		return nil, shard.wrap(err)
	}
	w.shards[key] = shard
	w.order = append(w.order, shard)
	return shard, nil
}

// Flush writes the records and timeline rows of the changed shards, and returns the writer's state to the cache.
func (w *Writer) Flush() error {
	for _, shard := range w.order {
		if shard.dirty {
			if err := shard.flush(w.tx); err != nil {
				return shard.wrap(err)
			}
		}
		w.cache.leave(shard.name, shard.dictionary, shard.writing)
	}
	return nil
}

func wrap(key ShardKey, err error) error {
	if err == nil {
		return nil
	}
	keyspace := "tenant"
	if key.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
		keyspace = "segments"
	}
	return fmt.Errorf("index shard %s %q/%d in partition %d: %w", keyspace, key.Tenant, key.Shard, key.Partition, err)
}

// Hide gives the writer the deleted tenants, each with the cutoff time of its deletion in Unix milliseconds. From then on, adding a
// segment or renumbering a segment shard does not make a deleted tenant reappear.
func (w *Writer) Hide(until map[string]uint64) {
	w.hidden = until
	for _, shard := range w.order {
		shard.hidden = until
	}
}
