package kv

import (
	"bytes"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
)

// bucketCache caches a namespace's bucket rows, and also the lookups that found no bucket, so that transactions can open the same
// buckets again without a read. The cache has a version number, and serves only the transactions that began at the current version.
// A commit that changes a bucket row advances the version. The rows that the commit did not change stay cached.
type bucketCache struct {
	version atomic.Uint64 // odd while a change is being applied

	mu   sync.RWMutex
	of   uint64 // the version for which the cached rows are valid
	rows map[string]bucketLookup
}

// bucketLookup is the result of a bucket lookup.
type bucketLookup struct {
	bucketRow
	exists bool
}

const (
	maxCachedBuckets  = 4096
	maxCachedRowBytes = 1024 // longer row keys are not cached
	noVersion         = 1    // disables the cache, because valid versions are even
)

// change runs fn, which changes bucket rows, and invalidates the whole cache.
func (c *bucketCache) change(fn func() error) error {
	c.version.Add(1)
	defer c.version.Add(1)
	return fn()
}

// changeSome is like change, but invalidates only the given rows.
func (c *bucketCache) changeSome(rows *bucketChanges, fn func() error) error {
	before := c.version.Load()
	return c.change(func() error {
		err := fn()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.of == before && !rows.all {
			rows.dropFrom(c.rows)
			c.of = before + 2
		}
		return err
	})
}

// during runs the given function, which takes a snapshot of the store, and returns the cache version that matches that snapshot.
// It returns noVersion if bucket rows were being changed at the same time.
func (c *bucketCache) during(take func()) uint64 {
	before := c.version.Load()
	take()
	if before%2 != 0 || c.version.Load() != before {
		return noVersion
	}
	return before
}

func (c *bucketCache) get(version uint64, key []byte) (row bucketLookup, found bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.of != version {
		return bucketLookup{}, false
	}
	row, found = c.rows[string(key)]
	return row, found
}

// put caches a row that was read at the given version.
func (c *bucketCache) put(version uint64, key []byte, row bucketLookup) {
	if version == noVersion || len(key) > maxCachedRowBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case version < c.of:
		return
	case version > c.of || len(c.rows) >= maxCachedBuckets || c.rows == nil:
		c.of, c.rows = version, map[string]bucketLookup{}
	}
	c.rows[string(key)] = row
}

// bucketChanges records which bucket rows a transaction wrote or removed.
type bucketChanges struct {
	rows  map[string]struct{}
	spans [][]byte // prefixes under which all rows count as changed
	all   bool     // too many spans to track, so every row counts as changed
}

// maxChangedSpans limits the spans that each cache lookup has to check.
const maxChangedSpans = 64

func (c *bucketChanges) none() bool { return !c.all && len(c.rows) == 0 && len(c.spans) == 0 }

// row records that a bucket's row changed.
func (c *bucketChanges) row(key []byte) {
	if c.rows == nil {
		c.rows = map[string]struct{}{}
	}
	c.rows[string(key)] = struct{}{}
}

// span records that the rows of a bucket and of all its nested buckets changed.
func (c *bucketChanges) span(prefix []byte) {
	if len(c.spans) == maxChangedSpans {
		c.all = true
		return
	}
	c.spans = append(c.spans, bytes.Clone(prefix))
}

// has reports whether a row may have changed.
func (c *bucketChanges) has(key []byte) bool {
	if _, changed := c.rows[string(key)]; changed || c.all {
		return true
	}
	for _, prefix := range c.spans {
		if bytes.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

func (c *bucketChanges) dropFrom(rows map[string]bucketLookup) {
	for key := range c.rows {
		delete(rows, key)
	}
	if len(c.spans) == 0 {
		return
	}
	spans := outermost(c.spans)
	for key := range rows {
		behind := sort.Search(len(spans), func(i int) bool { return spans[i] > key })
		if behind > 0 && strings.HasPrefix(key, spans[behind-1]) {
			delete(rows, key)
		}
	}
}

// outermost sorts the prefixes, and drops every prefix that starts with another prefix of the list. The result allows a binary
// search for a row key: only the last prefix that sorts at or before the key can match it.
func outermost(prefixes [][]byte) []string {
	sorted := make([]string, len(prefixes))
	for i, prefix := range prefixes {
		sorted[i] = string(prefix)
	}
	slices.Sort(sorted)
	kept := sorted[:1]
	for _, prefix := range sorted[1:] {
		if !strings.HasPrefix(prefix, kept[len(kept)-1]) {
			kept = append(kept, prefix)
		}
	}
	return kept
}

// Cursor returns a cursor over the buckets of the root. All values are nil.
func (tx *Tx) Cursor() *Cursor { return tx.root.Cursor() }

// Bucket returns the bucket of that name in the root, nil if there is none.
func (tx *Tx) Bucket(name []byte) *Bucket { return tx.root.Bucket(name) }

// BucketAt returns the bucket at a path of names from the root, or nil if there is none. It needs one lookup for a path of any
// length.
func (tx *Tx) BucketAt(path ...[]byte) *Bucket {
	if tx.db == nil || len(path) == 0 {
		return nil
	}
	key := append(tx.keyBuf[:0], tx.root.prefix...)
	for _, name := range path {
		if len(name) == 0 {
			return nil
		}
		key = appendElement(key, name, endBucket)
	}
	tx.keyBuf = key
	return tx.openBucket(key)
}

// CreateBucket creates a bucket in the root. See Bucket.CreateBucket.
func (tx *Tx) CreateBucket(name []byte) (*Bucket, error) { return tx.root.CreateBucket(name) }

// CreateBucketIfNotExists returns the named top-level bucket, and creates it first if it is missing.
func (tx *Tx) CreateBucketIfNotExists(name []byte) (*Bucket, error) {
	return tx.root.CreateBucketIfNotExists(name)
}

// DeleteBucket removes a bucket of the root with everything in it.
func (tx *Tx) DeleteBucket(name []byte) error { return tx.root.DeleteBucket(name) }

// ForEach calls fn for each top-level bucket in order. It stops at the first error from fn and returns it unchanged.
func (tx *Tx) ForEach(fn func(name []byte, b *Bucket) error) error {
	return tx.root.ForEach(func(name, _ []byte) error {
		return fn(name, tx.root.Bucket(name))
	})
}

// openBucket returns the handle of the bucket whose row is key, nil if there is none.
func (tx *Tx) openBucket(key []byte) *Bucket {
	if b := tx.handles.find(key); b != nil {
		if b.exists() {
			return b
		}
		return nil
	}
	row, found := tx.passed.get(key, tx.bucketVersion)
	if !found {
		row, found = tx.getBucketRow(key)
	}
	if !found {
		return nil
	}
	return tx.newBucket(key, row)
}

// newBucket creates and caches the handle of a bucket that is known to exist.
func (tx *Tx) newBucket(key []byte, row bucketRow) *Bucket {
	b := &Bucket{
		FillPercent:   DefaultFillPercent,
		tx:            tx,
		span:          newSpan(key),
		row:           row,
		alive:         true,
		bucketVersion: tx.bucketVersion,
	}
	tx.handles.add(b)
	return b
}

// handles caches the buckets that a transaction has opened, so that reopening one costs no read. The list is short, so a
// linear search is cheaper than a map. Eviction uses the clock algorithm.
type handles struct {
	known []*Bucket
	next  int // index of the next candidate for eviction
}

const maxHandles = 64

// find returns the cached handle of the bucket with the given row key, or nil if there is none.
func (h *handles) find(key []byte) *Bucket {
	for _, b := range h.known {
		if bytes.Equal(b.prefix, key) {
			b.used = true
			return b
		}
	}
	return nil
}

func (h *handles) add(b *Bucket) {
	if len(h.known) < maxHandles {
		h.known = append(h.known, b)
		return
	}
	for h.known[h.next].used {
		h.known[h.next].used = false
		h.next = (h.next + 1) % maxHandles
	}
	h.known[h.next].fresh = false // the evicted handle may now miss writes, because its bucket can get a second handle
	h.known[h.next] = b
	h.next = (h.next + 1) % maxHandles
}

// visitedBucket caches the row of the last bucket that a cursor visited. A tree traversal usually opens that bucket next, and
// then need not read the row again.
type visitedBucket struct {
	key           []byte
	row           bucketRow
	bucketVersion uint64 // value of tx.bucketVersion when the row was read
}

func (p *visitedBucket) set(key []byte, row bucketRow, bucketVersion uint64) {
	p.key, p.row, p.bucketVersion = append(p.key[:0], key...), row, bucketVersion
}

func (p *visitedBucket) get(key []byte, bucketVersion uint64) (row bucketRow, found bool) {
	return p.row, p.bucketVersion == bucketVersion && bytes.Equal(p.key, key)
}
