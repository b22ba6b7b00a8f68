package kv

import "bytes"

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

// PresumedBucket is like BucketAt for a nested bucket that the caller knows to exist. In a read transaction it skips the lookup, so a
// bucket that is missing after all reads as empty. Use the handle only for Get, Peek and cursors. bbolt has no such method.
func (tx *Tx) PresumedBucket(top, nested []byte) *Bucket {
	if tx.db == nil || tx.writable {
		return tx.BucketAt(top, nested)
	}
	tx.keyBuf = appendElement(appendElement(append(tx.keyBuf[:0], tx.root.prefix...), top, endBucket), nested, endBucket)
	return &Bucket{tx: tx, span: newSpan(tx.keyBuf), alive: true}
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
	h.known[h.next].fresh = false // the bucket can now get a second handle, whose writes the evicted one would not notice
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
