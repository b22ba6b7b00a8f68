package kv

import (
	"bytes"
	"cmp"
)

// CreateBucket creates an empty bucket with sequence 0. Nesting is limited only by the length of the path. If the names on the path
// from the root add up to more than about 4 MiB, CreateBucket returns ErrKeyTooLarge.
func (b *Bucket) CreateBucket(name []byte) (*Bucket, error) {
	if err := b.checkCreate(name); err != nil {
		return nil, err
	}
	if b.holdsBucket(name) {
		return nil, ErrBucketExists
	}
	return b.create(name)
}

// CreateBucketIfNotExists returns the named bucket, and creates it first if it is missing.
func (b *Bucket) CreateBucketIfNotExists(name []byte) (*Bucket, error) {
	if err := b.checkCreate(name); err != nil {
		return nil, err
	}
	if b.row.nests && !b.isNew(name) {
		if found := b.Bucket(name); found != nil {
			return found, nil
		}
	}
	return b.create(name)
}

func (b *Bucket) checkCreate(name []byte) error {
	if err := b.tx.checkWritable(); err != nil {
		return err
	}
	if len(name) == 0 {
		return ErrBucketNameRequired
	}
	if len(name) > MaxKeySize {
		return ErrKeyTooLarge
	}
	if !b.exists() {
		return ErrBucketNotFound
	}
	return nil
}

// create creates a bucket that is known not to exist. It fails if a key has the same name.
func (b *Bucket) create(name []byte) (*Bucket, error) {
	if err := b.prepareNest(name); err != nil {
		return nil, err
	}
	key := b.child(name, endBucket)
	if err := b.tx.addBucketRow(key, bucketRow{}); err != nil {
		return nil, err
	}
	b.bucketVersion = b.tx.bucketVersion
	b.wrote(name)
	known := b.tx.handles.find(key)
	if known != nil {
		known.reload() // the cached handle is from a deleted bucket of the same name
	} else {
		known = b.tx.newBucket(key, bucketRow{})
	}
	known.begin()
	return known, nil
}

// prepareNest prepares b for a new nested bucket. It checks that no key has the same name, and sets the flag in b's row that says
// that b has nested buckets.
func (b *Bucket) prepareNest(name []byte) error {
	if len(b.prefix) > maxHolderBytes {
		return ErrKeyTooLarge
	}
	if !b.isRoot() && !b.isNew(name) && b.tx.has(b.child(name, endKey)) {
		return ErrIncompatibleValue
	}
	if b.row.nests {
		return nil
	}
	row := b.row
	row.nests = true
	return b.setRow(row)
}

// DeleteBucket removes a bucket and all its contents. Existing handles of the bucket and of its nested buckets read as empty
// and reject writes, until a bucket is created at the same path.
func (b *Bucket) DeleteBucket(name []byte) error {
	if err := b.tx.checkWritable(); err != nil {
		return err
	}
	if err := b.checkNested(name); err != nil {
		return err
	}
	return b.tx.removeSpan(newSpan(b.child(name, endBucket)))
}

// checkNested returns nil if name is a nested bucket of b.
func (b *Bucket) checkNested(name []byte) error {
	if len(name) == 0 || !b.exists() {
		return ErrBucketNotFound
	}
	if b.holdsBucket(name) {
		return nil
	}
	if b.tx.has(b.child(name, endKey)) {
		return ErrIncompatibleValue
	}
	return ErrBucketNotFound
}

// fewRows is the largest number of rows for which a bucket is deleted row by row instead of with a range deletion. A range deletion
// slows down later reads more than a few single-row deletions do.
const fewRows = 32

// removeSpan deletes a bucket's own row and all rows inside.
func (tx *Tx) removeSpan(s span) error {
	rows, all := tx.firstRows(s, fewRows)
	deletion := 2*len(s.upper) + rowOverhead
	if all {
		deletion = 0
		for _, key := range rows {
			deletion += len(key) + rowOverhead
		}
	}
	if tx.writer.Bytes()+deletion > tx.db.engine.txBytesMax {
		return ErrTxTooLarge
	}
	tx.writes++
	tx.bucketVersion++
	tx.removed++
	if tx.follower != nil {
		defer func() { tx.bucketVersion++ }() // the Tx.Follow callback may open handles of the buckets being deleted
	}
	if !all {
		if tx.follower != nil {
			tx.notifyFollower(s.prefix, nil, true)
		}
		tx.deletingSpan(s)
		err := tx.writer.DeleteRange(s.prefix, s.upper)
		if err != nil {
			tx.stopCaching() // the bucket may still exist
		}
		return err
	}
	for _, key := range rows {
		if err := tx.remove(key); err != nil {
			return err
		}
	}
	return nil
}

// firstRows returns the first row keys of a span, starting with the bucket's own row, up to the given limit. It also reports
// whether these are all rows of the span.
func (tx *Tx) firstRows(s span, limit int) (keys [][]byte, all bool) {
	it := tx.newIterator(s.prefix, s.upper)
	defer tx.freeIterator(it)
	ok := it.First()
	for ; ok && len(keys) < limit; ok = it.Next() {
		keys = append(keys, bytes.Clone(it.Key()))
	}
	mustRead(it.Error())
	return keys, !ok
}

// MoveBucket moves the nested bucket with the given name from src to dst. A nil src or dst means the root. See Bucket.MoveBucket.
func (tx *Tx) MoveBucket(child []byte, src, dst *Bucket) error {
	src = cmp.Or(src, &tx.root)
	dst = cmp.Or(dst, &tx.root)
	return src.MoveBucket(child, dst)
}

// MoveBucket moves the nested bucket with the given name from b to dst, with all its contents and sequences. It rewrites every
// row. Moving a bucket into itself returns ErrIncompatibleValue. After an error, nothing has changed.
func (b *Bucket) MoveBucket(key []byte, dst *Bucket) error {
	tx := b.tx
	if tx.db == nil || dst.tx.db == nil {
		return ErrTxClosed
	}
	if !tx.writable || !dst.tx.writable {
		return ErrTxNotWritable
	}
	if tx != dst.tx {
		return ErrDifferentDB
	}
	if err := b.checkNested(key); err != nil {
		return err
	}
	if bytes.Equal(b.prefix, dst.prefix) {
		return ErrSameBuckets
	}
	if !dst.exists() {
		return ErrBucketNotFound
	}
	from := newSpan(b.child(key, endBucket))
	if bytes.HasPrefix(dst.prefix, from.prefix) {
		return ErrIncompatibleValue
	}
	if dst.holdsBucket(key) {
		return ErrBucketExists
	}
	if !dst.isRoot() && tx.has(dst.child(key, endKey)) {
		return ErrIncompatibleValue
	}
	to := bytes.Clone(dst.child(key, endBucket))
	if err := tx.checkMove(from, b.prefix, to); err != nil {
		return err
	}
	// All size checks have passed, so the move cannot fail halfway.
	if err := dst.prepareNest(key); err != nil {
		return err
	}
	dst.wrote(key)
	if err := tx.copySpan(from, to); err != nil {
		return err
	}
	return tx.removeSpan(from)
}

// checkMove checks that a bucket can be moved. The arguments are the bucket's span, the row key of its current parent, and its
// new row key. checkMove returns ErrTxTooLarge if the move does not fit in this transaction, and ErrKeyTooLarge if the path of a
// nested bucket would become too long.
func (tx *Tx) checkMove(s span, parent, to []byte) error {
	it := tx.newIterator(s.prefix, s.upper)
	defer tx.freeIterator(it)
	by := len(to) - len(s.prefix)
	walk := newWalker(parent)
	// The variable need adds up the bytes that the move will write. Start with those of prepareNest and of deleting the old rows.
	need := len(to) + bucketRowLen + rowOverhead + 2*len(s.upper) + rowOverhead
	for rows, ok := 0, it.First(); ok; rows, ok = rows+1, it.Next() {
		if _, err := walk.step(it.Key()); err != nil {
			return err
		}
		if walk.kind == kindBucket && len(walk.parent())+by > maxHolderBytes {
			return ErrKeyTooLarge
		}
		value, err := it.ValueAndErr()
		mustRead(err)
		need += len(it.Key()) + by + len(value) + rowOverhead
		if rows < fewRows {
			need += len(it.Key()) + rowOverhead
		}
	}
	mustRead(it.Error())
	if tx.writer.Bytes()+need > tx.db.engine.txBytesMax {
		return ErrTxTooLarge
	}
	return nil
}

// copySpan copies all rows of a bucket, including its own row, to another prefix. Its iterator does not see the copies.
func (tx *Tx) copySpan(from span, prefix []byte) error {
	it := tx.newIterator(from.prefix, from.upper)
	defer tx.freeIterator(it)
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		mustRead(err)
		tx.keyBuf = append(append(tx.keyBuf[:0], prefix...), it.Key()[len(from.prefix):]...)
		if err := tx.set(tx.keyBuf, v); err != nil {
			return err
		}
	}
	mustRead(it.Error())
	tx.bucketVersion++
	tx.removed++
	return nil
}
