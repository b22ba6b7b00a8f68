package kv

import (
	"bytes"
	"hash/maphash"
	"io"
	"slices"
	"sync"
	"sync/atomic"
)

// The row cache holds the latest values of rows that are read again and again, and also records that such a row is missing. It
// covers all bucket rows, and the rows that DB.CacheRows names. A lookup in Pebble searches the memtables and then
// the tables, which takes several microseconds even for a row that was just written.
//
// Each namespace numbers its commits, and each cached row has the number of the commit from which its value is valid. Three rules
// keep the cache consistent with every snapshot:
//
//   - A commit updates the cache before its writes become visible.
//   - A transaction uses a cached row only if its snapshot includes the row's commit.
//   - A transaction adds a row that it has read only if no commit has begun since it took its snapshot.

const (
	// The row cache takes at most 1/rowCacheShare of EngineOptions.CacheBytes, in addition to the block cache. It is in the Go heap,
	// and rows that are used once fill it at any size. So it exceeds ampleRowCacheBytes only beside a block cache 64 times as large.
	rowCacheShare                        = 8
	ampleRowCacheBytes, maxRowCacheBytes = 8 << 20, 32 << 20
	// maxCachedRowBytes limits the combined size of a cached row's key and value.
	maxCachedRowBytes = 32 << 10
	// maxPendingBytes limits the copies of rows that a write transaction keeps for the cache. A transaction that writes more
	// invalidates all cached rows of its namespace instead.
	maxPendingBytes = 4 << 20
	// cachedRowOverhead estimates the memory that a row needs in a map.
	cachedRowOverhead = 96
	// rowCacheShards is the number of separately locked parts of the cache.
	rowCacheShards = 16
)

var rowSeed = maphash.MakeSeed()

// cachedRow is a row in the cache. Its bytes are never modified.
type cachedRow struct {
	// data holds the key, followed by the value. It is nil for a row that is too large, which therefore matches no key.
	data   []byte
	keyLen int32
	exists bool
	// since is the number of the commit from which the value is valid.
	since uint64
}

func newCachedRow(key, value []byte, exists bool) cachedRow {
	if len(key)+len(value) > maxCachedRowBytes {
		return cachedRow{}
	}
	data := append(append(make([]byte, 0, len(key)+len(value)), key...), value...)
	return cachedRow{data: data, keyLen: int32(len(key)), exists: exists}
}

func (r cachedRow) is(key []byte) bool { return bytes.Equal(r.data[:r.keyLen], key) }

func (r cachedRow) value() []byte { return r.data[r.keyLen:] }

func (r cachedRow) bytes() int { return len(r.data) + cachedRowOverhead }

// rowCache holds the cached rows of all namespaces of an engine, by the hash of their keys. Two keys with the same hash evict
// each other.
type rowCache [rowCacheShards]rowShard

func (c *rowCache) setLimit(bytes int64) {
	for i := range c {
		c[i].generationBytes = int(bytes / rowCacheShards / 2)
	}
}

func (c *rowCache) shard(hash uint64) *rowShard { return &c[hash%rowCacheShards] }

// rowShard keeps its rows in two generations. When the young generation is full, the old one is dropped. That evicts the rows
// which were not used in the meantime.
type rowShard struct {
	mu         sync.Mutex
	young, old map[uint64]cachedRow
	// youngBytes is the size of the young generation, and generationBytes its limit.
	youngBytes, generationBytes int
}

// get returns the row with the given hash, or the zero row. The caller must hold s.mu.
func (s *rowShard) get(hash uint64) cachedRow {
	row, found := s.young[hash]
	if !found {
		if row, found = s.old[hash]; found {
			s.put(hash, row)
		}
	}
	return row
}

// put stores a row. The caller must hold s.mu.
func (s *rowShard) put(hash uint64, row cachedRow) {
	if row.bytes() > s.generationBytes {
		row = cachedRow{}
	}
	if replaced, found := s.young[hash]; found {
		s.youngBytes -= replaced.bytes()
	} else {
		delete(s.old, hash)
	}
	if s.young == nil || s.youngBytes+row.bytes() > s.generationBytes {
		s.young, s.old, s.youngBytes = map[uint64]cachedRow{}, s.young, 0
	}
	s.young[hash] = row
	s.youngBytes += row.bytes()
}

// namespaceCache is a namespace's part of the row cache.
type namespaceCache struct {
	cache *rowCache
	// prefixes holds the row key prefixes of the rows that DB.CacheRows has named.
	prefixes atomic.Pointer[[][]byte]
	// begun and applied both count commits. The first is incremented before a commit becomes visible, and the second afterwards.
	begun, applied atomic.Uint64
	// floor is a commit number. Rows that were cached before that commit are invalid.
	floor  atomic.Uint64
	stamps stamps
}

// get returns a cached row, if it is valid for a snapshot that includes the given commit.
func (c *namespaceCache) get(hash uint64, key []byte, commit uint64) (cachedRow, bool) {
	shard := c.cache.shard(hash)
	shard.mu.Lock()
	row := shard.get(hash)
	shard.mu.Unlock()
	return row, row.is(key) && row.since <= commit && row.since >= c.floor.Load()
}

// add caches a row that was read from a snapshot that includes the given commit.
func (c *namespaceCache) add(hash uint64, row cachedRow, commit uint64) {
	shard := c.cache.shard(hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if c.begun.Load() == commit {
		row.since = commit
		shard.put(hash, row)
	}
}

// commit puts a transaction's writes into the cache, and then runs the function that makes them visible. The caller must be the
// namespace's only writer.
func (c *namespaceCache) commit(writes *pendingRows, apply func() error) error {
	commit := c.begun.Add(1)
	if writes.untracked {
		c.floor.Store(commit)
	}
	for hash, row := range writes.rows {
		row.since = commit
		shard := c.cache.shard(hash)
		shard.mu.Lock()
		shard.put(hash, row)
		shard.mu.Unlock()
	}
	applied := false
	defer func() { // this also runs after a panic
		if !applied {
			c.floor.Store(commit + 1)
		}
		c.applied.Store(commit)
	}()
	err := apply()
	applied = err == nil
	return err
}

// forget invalidates all rows of the namespace, and then runs fn. The caller must be the namespace's only writer.
func (c *namespaceCache) forget(fn func() error) error {
	return c.commit(&pendingRows{untracked: true}, fn)
}

// pendingRows holds a transaction's writes to cacheable rows, until its commit puts them into the cache.
type pendingRows struct {
	rows  map[uint64]cachedRow
	bytes int
	// untracked is true if the transaction may have changed rows that are not listed. It then no longer uses the cache.
	untracked bool
}

// Rows names the rows of a top-level bucket whose keys start with a prefix. An empty prefix names all rows of the bucket.
type Rows struct{ Bucket, Prefix []byte }

// CacheRows selects the rows that are kept in memory while they are in use, and replaces any earlier selection. Caching pays off for
// small rows that are read by key several times, and wastes time on other rows. The call waits for the current write transaction.
// bbolt has no such method.
func (db *DB) CacheRows(rows ...Rows) {
	prefixes := make([][]byte, len(rows))
	for i, r := range rows {
		prefixes[i] = appendName(appendElement(rootPrefix(db.ns.id), r.Bucket, endBucket), r.Prefix)
	}
	db.ns.writer.Lock()
	defer db.ns.writer.Unlock()
	_ = db.ns.rows.forget(func() error {
		db.ns.rows.prefixes.Store(&prefixes)
		return nil
	})
}

// caches reports whether the transaction uses the cache for a row.
func (tx *Tx) caches(key []byte) bool {
	if tx.pending.untracked {
		return false
	}
	if key[len(key)-1] == endBucket {
		return true
	}
	prefixes := tx.db.ns.rows.prefixes.Load()
	if prefixes == nil || len(key) <= namespaceLen+1 {
		return false
	}
	for _, prefix := range *prefixes {
		// Comparing the first byte of the name rules out most buckets without a call.
		if key[namespaceLen+1] == prefix[namespaceLen+1] && bytes.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

// wrote records that the transaction has set or deleted a row.
func (tx *Tx) wrote(key, value []byte, exists bool) {
	tx.stamp(key)
	if !tx.caches(key) {
		return
	}
	row := newCachedRow(key, value, exists)
	tx.pending.bytes += row.bytes()
	if tx.pending.bytes > maxPendingBytes {
		tx.stopCaching()
		return
	}
	if tx.pending.rows == nil {
		tx.pending.rows = map[uint64]cachedRow{}
	}
	tx.pending.rows[maphash.Bytes(rowSeed, key)] = row
}

// deletingSpan records that the transaction is about to delete a bucket with a range deletion. Usually the bucket's own row is its
// only cached row, so the rest of the cache stays valid.
func (tx *Tx) deletingSpan(s span) {
	var prefixes [][]byte
	if named := tx.db.ns.rows.prefixes.Load(); named != nil {
		prefixes = *named
	}
	overlaps := func(prefix []byte) bool {
		return bytes.HasPrefix(prefix, s.prefix) || bytes.HasPrefix(s.prefix, prefix)
	}
	if row, found := tx.getBucketRow(s.prefix); !found || row.nests || slices.ContainsFunc(prefixes, overlaps) {
		tx.stopCaching()
		return
	}
	tx.wrote(s.prefix, nil, false)
}

// stopCaching makes the transaction read all rows from the store. Its commit then invalidates the namespace's cached rows.
func (tx *Tx) stopCaching() { tx.pending = pendingRows{untracked: true} }

// lookup returns a row's value, which is valid until the next read. If it also returns a Closer, the caller must close it.
func (tx *Tx) lookup(key []byte) (value []byte, held io.Closer, found bool) {
	if !tx.caches(key) {
		return tx.lookupStored(key)
	}
	hash, cache := maphash.Bytes(rowSeed, key), &tx.db.ns.rows
	if row, written := tx.pending.rows[hash]; written {
		if row.is(key) {
			return row.value(), nil, row.exists
		}
		return tx.lookupStored(key)
	}
	if row, valid := cache.get(hash, key, tx.cacheCommit); valid {
		return row.value(), nil, row.exists
	}
	value, held, found = tx.lookupStored(key)
	cache.add(hash, newCachedRow(key, value, found), tx.cacheCommit)
	return value, held, found
}
