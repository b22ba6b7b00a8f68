package kv

import "bytes"

// DefaultFillPercent exists for programs written for bbolt.
const DefaultFillPercent = 0.5

// Bucket is a sorted collection of key-value pairs and nested buckets. Within a transaction, all handles of the same bucket
// share its state. A handle is valid only during its transaction, and only on the transaction's goroutine.
type Bucket struct {
	// FillPercent exists for programs written for bbolt. It has no effect.
	FillPercent float64

	tx *Tx
	span

	// These fields cache the bucket's own row, and whether the bucket exists. The cached values are valid as long as b.bucketVersion
	// equals tx.bucketVersion.
	row           bucketRow
	alive         bool
	bucketVersion uint64

	// The field fresh is set if this transaction created the bucket, and all writes to the bucket went through this handle. The
	// bucket then cannot contain a name that sorts after b.top, so such a name needs no lookup.
	fresh   bool
	removed uint64 // value of tx.removed when this bucket was created; tx.removed grows when a bucket is deleted or moved
	top     []byte // the greatest name written through this handle
	used    bool   // the handle was used since the last eviction pass over tx.handles
}

// isNew reports whether it is certain, without a lookup, that the bucket does not contain the name.
func (b *Bucket) isNew(name []byte) bool {
	return b.fresh && bytes.Compare(name, b.top) > 0
}

// wrote records that a name was written, so that isNew stays correct.
func (b *Bucket) wrote(name []byte) {
	if b.isNew(name) {
		b.top = append(b.top[:0], name...)
	}
}

// begin marks the handle's bucket as newly created and empty.
func (b *Bucket) begin() {
	b.fresh, b.removed, b.top = true, b.tx.removed, b.top[:0]
}

// Tx returns the transaction the handle belongs to.
func (b *Bucket) Tx() *Tx { return b.tx }

// Writable reports whether the bucket may be written.
func (b *Bucket) Writable() bool { return b.tx.writable }

// Cursor returns an unpositioned cursor over the bucket.
func (b *Bucket) Cursor() *Cursor { return &Cursor{bucket: b} }

// LendingCursor returns a cursor that does not copy keys and values. They are valid only until the cursor's next move or
// Release, or the transaction's next write. bbolt has no such cursor.
func (b *Bucket) LendingCursor() *Cursor { return &Cursor{bucket: b, lending: true} }

// PrefixCursor returns a LendingCursor that is limited to the names with the given prefix. It never reads past the end of the
// prefix, where it might have to skip many recently deleted rows.
func (b *Bucket) PrefixCursor(prefix []byte) *Cursor {
	c := b.LendingCursor()
	if len(prefix) > 0 {
		c.lower = appendName(bytes.Clone(b.prefix), prefix)
		c.upper = prefixEnd(c.lower)
	}
	return c
}

// RangeCursor is like PrefixCursor, for the names that are at least from and less than to. The caller must make sure that from is the
// smaller of the two.
func (b *Bucket) RangeCursor(from, to []byte) *Cursor {
	c, n := b.LendingCursor(), len(b.prefix)
	keys := appendName(append(make([]byte, 0, 2*(n+len(from)+len(to))), b.prefix...), from)
	c.lower, c.upper = keys[:len(keys):len(keys)], appendName(append(keys[len(keys):], b.prefix...), to)
	return c
}

// HeadCursor returns a PrefixCursor optimized for a queue, in which the smallest names are deleted and greater ones are added.
// The cost of Cursor.First then does not depend on how many names were deleted recently. The optimization applies only to read
// transactions. If HeadCursor is used with two overlapping prefixes, only the prefix that was iterated first is optimized.
func (b *Bucket) HeadCursor(prefix []byte) *Cursor {
	c := b.PrefixCursor(prefix)
	c.head = !b.tx.writable
	return c
}

func (b *Bucket) isRoot() bool { return b == &b.tx.root }

// exists reports whether the bucket still exists, and refreshes the cached b.row. The root bucket always exists, and its cached row
// is not refreshed, because that row holds only a sequence number.
func (b *Bucket) exists() bool {
	if b.isRoot() {
		return true
	}
	if b.bucketVersion != b.tx.bucketVersion {
		b.reload()
	}
	return b.alive
}

func (b *Bucket) reload() {
	b.row, b.alive = b.tx.getBucketRow(b.prefix)
	b.bucketVersion = b.tx.bucketVersion
	b.fresh = b.fresh && b.removed == b.tx.removed
}

// child returns the row key for the given name in this bucket. The result is in a shared buffer, so building the next row key overwrites it.
func (b *Bucket) child(name []byte, end byte) []byte {
	key := append(b.tx.keyBuf[:0], b.prefix...)
	key = appendElement(key, name, end)
	b.tx.keyBuf = key
	return key
}

// holdsBucket reports whether name is a nested bucket of b. The caller must have called b.exists.
func (b *Bucket) holdsBucket(name []byte) bool {
	return b.row.nests && !b.isNew(name) && b.tx.has(b.child(name, endBucket))
}

// Get returns the value of a key, nil if there is none or the name is a bucket's. The value is
// read-only and valid until the transaction ends.
func (b *Bucket) Get(key []byte) []byte {
	if b.tx.db == nil || len(key) == 0 {
		return nil
	}
	v, _ := b.tx.get(b.child(key, endKey))
	return v
}

// Peek calls fn with the value of a key, without copying it. The value is valid until fn returns, and fn must not read from
// the transaction. If Get would return nil, Peek returns false and does not call fn.
func (b *Bucket) Peek(key []byte, fn func(value []byte)) bool {
	if b.tx.db == nil || len(key) == 0 {
		return false
	}
	value, held, found := b.tx.lookup(b.child(key, endKey))
	if found {
		fn(value)
		closeHeld(held)
	}
	return found
}

// Put sets the value of a key. Both are copied.
func (b *Bucket) Put(key, value []byte) error {
	if err := b.tx.checkWritable(); err != nil {
		return err
	}
	if err := checkKey(key); err != nil {
		return err
	}
	if int64(len(value)) > MaxValueSize {
		return ErrValueTooLarge
	}
	if !b.exists() {
		return ErrBucketNotFound
	}
	if b.isRoot() || b.holdsBucket(key) {
		return ErrIncompatibleValue
	}
	if err := b.tx.set(b.child(key, endKey), value); err != nil {
		return err
	}
	b.wrote(key)
	return nil
}

func checkKey(key []byte) error {
	if len(key) == 0 {
		return ErrKeyRequired
	}
	if len(key) > MaxKeySize {
		return ErrKeyTooLarge
	}
	return nil
}

// Delete removes a key. Deleting a missing key is not an error.
func (b *Bucket) Delete(key []byte) error {
	if err := b.tx.checkWritable(); err != nil {
		return err
	}
	if len(key) == 0 || len(key) > MaxKeySize || !b.exists() {
		return nil
	}
	if b.holdsBucket(key) {
		return ErrIncompatibleValue
	}
	return b.tx.remove(b.child(key, endKey))
}

// Sequence returns the bucket's counter.
func (b *Bucket) Sequence() uint64 {
	if b.tx.db == nil {
		return b.row.sequence
	}
	if b.isRoot() {
		row, _ := b.tx.getBucketRow(b.prefix)
		return row.sequence
	}
	b.exists()
	return b.row.sequence
}

// SetSequence sets the bucket's counter.
func (b *Bucket) SetSequence(v uint64) error {
	if err := b.tx.checkWritable(); err != nil {
		return err
	}
	if !b.exists() {
		return ErrBucketNotFound
	}
	row := b.row
	row.sequence = v
	return b.setRow(row)
}

// NextSequence adds one to the bucket's counter and returns it.
func (b *Bucket) NextSequence() (uint64, error) {
	if err := b.tx.checkWritable(); err != nil {
		return 0, err
	}
	v := b.Sequence() + 1
	if err := b.SetSequence(v); err != nil {
		return 0, err
	}
	return v, nil
}

// setRow writes the bucket's own row. The caller must have called b.exists.
func (b *Bucket) setRow(row bucketRow) error {
	if err := b.tx.setBucketRow(b.prefix, row); err != nil {
		return err
	}
	b.row = row
	b.bucketVersion = b.tx.bucketVersion
	return nil
}

// ForEach calls fn for each name in order, with a nil value for nested buckets. It stops at the first error from fn and
// returns it unchanged. fn must not modify the bucket.
func (b *Bucket) ForEach(fn func(k, v []byte) error) error {
	if b.tx.db == nil {
		return ErrTxClosed
	}
	c := b.Cursor()
	defer c.release()
	for k, v := c.First(); k != nil; k, v = c.Next() {
		if err := fn(k, v); err != nil {
			return err
		}
	}
	return nil
}

// ForEachBucket is like ForEach, but visits only nested buckets.
func (b *Bucket) ForEachBucket(fn func(k []byte) error) error {
	if b.tx.db == nil {
		return ErrTxClosed
	}
	c := b.Cursor()
	defer c.release()
	for k, _ := c.First(); k != nil; k, _ = c.Next() {
		if c.kind == kindBucket {
			if err := fn(k); err != nil {
				return err
			}
		}
	}
	return nil
}

// Bucket returns the bucket of that name, nil if there is none or the name is a key.
func (b *Bucket) Bucket(name []byte) *Bucket {
	if b.tx.db == nil || len(name) == 0 {
		return nil
	}
	return b.tx.openBucket(b.child(name, endBucket))
}
