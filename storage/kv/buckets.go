package kv

import (
	"bytes"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
)

// bucketCache holds rows of buckets that transactions of a namespace read or missed, so that opening the same
// buckets in every transaction costs no read. Its contents belong to one version of the namespace's
// buckets; a commit that changes any makes the next version, to which it takes over the rows of all
// others.
type bucketCache struct {
	version atomic.Uint64 // odd while a change is being applied

	mu   sync.RWMutex
	of   uint64 // the version the rows belong to
	rows map[string]soughtRow
}

// soughtRow is what a look for a bucket came to.
type soughtRow struct {
	bucketRow
	exists bool
}

const (
	maxCachedBuckets  = 4096
	maxCachedRowBytes = 1024 // longer row keys are not kept
	noVersion         = 1    // no transaction sees an odd version
)

// change runs fn, which changes rows of buckets for those who begin later.
func (c *bucketCache) change(fn func() error) error {
	c.version.Add(1)
	defer c.version.Add(1)
	return fn()
}

// changeSome is change where it is known which rows fn changes.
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

// during returns the version that what take takes belongs to, noVersion if that is uncertain.
func (c *bucketCache) during(take func()) uint64 {
	before := c.version.Load()
	take()
	if before%2 != 0 || c.version.Load() != before {
		return noVersion
	}
	return before
}

func (c *bucketCache) get(version uint64, key []byte) (row soughtRow, found bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.of != version {
		return soughtRow{}, false
	}
	row, found = c.rows[string(key)]
	return row, found
}

// put keeps a row that was read at a version.
func (c *bucketCache) put(version uint64, key []byte, row soughtRow) {
	if version == noVersion || len(key) > maxCachedRowBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case version < c.of:
		return
	case version > c.of || len(c.rows) >= maxCachedBuckets || c.rows == nil:
		c.of, c.rows = version, map[string]soughtRow{}
	}
	c.rows[string(key)] = row
}

// bucketChanges are the buckets whose rows a transaction wrote or removed.
type bucketChanges struct {
	rows  map[string]struct{}
	spans [][]byte // all rows that begin with one
	all   bool     // more than are worth knowing
}

// maxChangedSpans bounds what each look at the cache costs.
const maxChangedSpans = 64

func (c *bucketChanges) none() bool { return !c.all && len(c.rows) == 0 && len(c.spans) == 0 }

// row notes that a bucket's row changed.
func (c *bucketChanges) row(key []byte) {
	if c.rows == nil {
		c.rows = map[string]struct{}{}
	}
	c.rows[string(key)] = struct{}{}
}

// span notes that a bucket's row changed, and those of all buckets inside.
func (c *bucketChanges) span(prefix []byte) {
	if len(c.spans) == maxChangedSpans {
		c.all = true
		return
	}
	c.spans = append(c.spans, bytes.Clone(prefix))
}

// has tells whether a row may have changed.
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

func (c *bucketChanges) dropFrom(rows map[string]soughtRow) {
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

// outermost returns those prefixes that no other is a prefix of, in order. So of a row
// only the last one that does not follow it can be a prefix.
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

// BucketAt returns the bucket at a path of names from the root, nil if there is none. It looks
// once, however long the path.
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

// CreateBucketIfNotExists returns a bucket of the root, which it creates if it is missing.
func (tx *Tx) CreateBucketIfNotExists(name []byte) (*Bucket, error) {
	return tx.root.CreateBucketIfNotExists(name)
}

// DeleteBucket removes a bucket of the root with everything in it.
func (tx *Tx) DeleteBucket(name []byte) error { return tx.root.DeleteBucket(name) }

// ForEach calls fn for each bucket of the root in order, until it returns an error, which is
// returned as it is.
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
	row, found := tx.passed.get(key, tx.shape)
	if !found {
		row, found = tx.getBucketRow(key)
	}
	if !found {
		return nil
	}
	return tx.newBucket(key, row)
}

// newBucket makes the handle of a bucket known to exist and remembers it.
func (tx *Tx) newBucket(key []byte, row bucketRow) *Bucket {
	b := &Bucket{
		FillPercent: DefaultFillPercent,
		tx:          tx,
		span:        newSpan(key),
		row:         row,
		alive:       true,
		shape:       tx.shape,
	}
	tx.handles.add(b)
	return b
}

// handles remembers buckets a transaction opened, so that opening one again costs no read. There are
// few: going through them is cheaper than keeping a map. Those used again stay longest.
type handles struct {
	known []*Bucket
	next  int // the one to forget, once the list is full
}

const maxHandles = 64

// find returns the handle of the bucket whose row is key, nil if it is not known.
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
	h.known[h.next].fresh = false // there may be another handle from now on
	h.known[h.next] = b
	h.next = (h.next + 1) % maxHandles
}

// passedBucket is the row of a bucket that a cursor came by: walking a tree, the next bucket to be
// opened is that one, and its row need not be read again.
type passedBucket struct {
	key   []byte
	row   bucketRow
	shape uint64 // the transaction's when the row was read
}

func (p *passedBucket) set(key []byte, row bucketRow, shape uint64) {
	p.key, p.row, p.shape = append(p.key[:0], key...), row, shape
}

func (p *passedBucket) get(key []byte, shape uint64) (row bucketRow, found bool) {
	return p.row, p.shape == shape && bytes.Equal(p.key, key)
}
