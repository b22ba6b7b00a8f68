package kv

import (
	"bytes"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// Cursor iterates over a bucket in order. It tracks its position by name, so any write may happen between two moves: Next and
// Prev always return the neighbouring element that exists at that moment. A cursor does not need to be closed.
type Cursor struct {
	bucket *Bucket
	place  placement
	name   []byte      // name of the current element, even if it has since been deleted
	kind   elementKind // kind of the current element when the cursor reached it

	// This is the iterator that the cursor has borrowed from the transaction. If it is nil, the next move borrows one and seeks.
	it    rowstore.Iterator
	slot  int    // index of this cursor in tx.iters.lent or tx.iters.lending
	onRow bool   // the iterator is positioned on a row of the current element
	seen  uint64 // value of tx.writes when the iterator was last refreshed
	own   uint64 // like seen, but also advanced by this cursor's own deletions
	dir   int    // direction of the last move: forward, backward, or 0 after First, Last or Seek

	lending bool
	nameBuf []byte // backing buffer of c.name in a LendingCursor

	lower, upper []byte // row key bounds of a prefix cursor; nil means the whole bucket
	head         bool   // the cursor was made by HeadCursor, and reads a queue
}

type placement byte

const (
	unplaced placement = iota
	placed
	pastEnd // Seek went past the last element
)

const (
	forward  = 1
	backward = -1
)

// Bucket returns the handle the cursor was made from.
func (c *Cursor) Bucket() *Bucket { return c.bucket }

// bounds returns the range of row keys that the cursor covers.
func (c *Cursor) bounds() (lower, upper []byte) {
	if c.lower != nil {
		return c.lower, c.upper
	}
	return c.bucket.lower, c.bucket.upper
}

// Release returns the cursor's iterator to the transaction early. The cursor keeps its position, and its next move seeks. A
// caller that scans many buckets in one transaction uses Release so that the iterator is reused.
func (c *Cursor) Release() {
	if !c.closed() {
		c.release()
	}
}

// First moves to the first element and returns it, or returns nil, nil if the bucket is empty. As with every move, the value
// is nil if the element is a nested bucket.
func (c *Cursor) First() (key, value []byte) {
	if c.closed() {
		return nil, nil
	}
	if c.head && !c.bucket.tx.db.NoMemory {
		return c.headFirst()
	}
	c.refresh()
	return c.arrive(c.it.First(), 0, unplaced)
}

// headFirst is First for a HeadCursor. It skips the rows that are known to be deleted, and needs no iterator for a queue that is
// known to be empty.
func (c *Cursor) headFirst() (key, value []byte) {
	tx := c.bucket.tx
	lower, upper := c.bounds()
	floor := tx.db.ns.heads.floor(lower, tx.commits)
	if bytes.Equal(floor, upper) {
		c.place = unplaced
		c.release()
		return nil, nil
	}
	c.refresh()
	var valid bool
	if floor == nil {
		valid = c.it.First()
	} else {
		valid = c.it.SeekGE(floor)
	}
	row := upper
	if valid {
		row = c.it.Key()
	}
	if (valid || c.it.Error() == nil) && !bytes.Equal(row, floor) {
		tx.db.ns.heads.found(lower, upper, row, tx.commits)
	}
	return c.arrive(valid, 0, unplaced)
}

// Last moves to the last element.
func (c *Cursor) Last() (key, value []byte) {
	if c.closed() {
		return nil, nil
	}
	c.refresh()
	return c.arrive(c.it.Last(), 0, unplaced)
}

// Seek moves to the key, or to the next greater one if it does not exist. If there is no such key, it returns nil, nil and
// leaves the cursor past the end.
func (c *Cursor) Seek(seek []byte) (key, value []byte) {
	if len(seek) == 0 {
		return c.First()
	}
	if c.closed() {
		return nil, nil
	}
	c.refresh()
	return c.arrive(c.it.SeekGE(c.bucket.child(seek, endKey)), 0, pastEnd)
}

// Next moves to the next element. At the end it returns nil, nil and the cursor stays on the last
// element.
func (c *Cursor) Next() (key, value []byte) {
	if c.closed() || c.place != placed {
		return nil, nil
	}
	if c.canStep(forward) {
		return c.arrive(c.it.Next(), forward, placed)
	}
	c.refreshFor(forward)
	// With the terminator endBoth, the seek skips the current element, whether that is a key or a bucket with rows inside.
	return c.arrive(c.it.SeekGE(c.bucket.child(c.name, endBoth)), forward, placed)
}

// Prev moves to the element before. At the start it returns nil, nil and the cursor stays on the
// first element.
func (c *Cursor) Prev() (key, value []byte) {
	if c.closed() || c.place == unplaced {
		return nil, nil
	}
	if c.place == pastEnd {
		return c.Last()
	}
	if c.canStep(backward) {
		return c.arrive(c.it.Prev(), backward, placed)
	}
	c.refreshFor(backward)
	return c.arrive(c.it.SeekLT(c.bucket.child(c.name, endKey)), backward, placed)
}

// Delete removes the current element. The cursor keeps its position, so Next and Prev return the neighbours. Delete does
// nothing if the cursor is unpositioned or the element was already deleted.
func (c *Cursor) Delete() error {
	if err := c.bucket.tx.checkWritable(); err != nil {
		return err
	}
	if c.place != placed {
		return nil
	}
	sees := c.sees()
	if err := c.bucket.Delete(c.name); err != nil {
		return err
	}
	if sees {
		c.own = c.bucket.tx.writes
	}
	return nil
}

func (c *Cursor) closed() bool { return c.bucket.tx.db == nil }

// sees reports whether the iterator sees all writes, apart from this cursor's own deletions.
func (c *Cursor) sees() bool {
	writes := c.bucket.tx.writes
	return c.it != nil && (c.seen == writes || c.own == writes)
}

// trusts reports whether the iterator can move in the given direction without being refreshed to see new writes. This cursor's own
// deletions require no refresh as long as the direction stays the same, because the iterator has already passed the deleted rows.
func (c *Cursor) trusts(dir int) bool {
	if c.it != nil && c.seen == c.bucket.tx.writes {
		return true
	}
	return c.sees() && c.dir != -dir
}

// canStep reports whether one step of the iterator reaches the next element in direction dir, without a seek.
func (c *Cursor) canStep(dir int) bool {
	return c.onRow && c.kind == kindKey && c.trusts(dir)
}

// refresh makes the iterator see all writes.
func (c *Cursor) refresh() {
	tx := c.bucket.tx
	if c.it != nil && c.seen != tx.writes {
		tx.order() // may close c.it and set it to nil, if that iterator can never see the writes
	}
	switch {
	case c.it == nil:
		tx.lend(c)
	case c.seen != tx.writes:
		c.it.Reset(c.bounds())
	default:
		return
	}
	c.seen, c.own = tx.writes, tx.writes
}

func (c *Cursor) refreshFor(dir int) {
	if !c.trusts(dir) {
		c.refresh()
	}
}

// arrive updates the cursor after its iterator has moved. The last argument says where the cursor is left if the iterator found no
// row. With the value `placed`, the cursor stays on its previous element.
func (c *Cursor) arrive(valid bool, dir int, otherwise placement) (key, value []byte) {
	if !valid {
		mustRead(c.it.Error())
		c.place = otherwise
		c.release()
		return nil, nil
	}
	value = c.readElement()
	c.place, c.onRow, c.dir = placed, true, dir
	if c.kind == kindBucket {
		c.passBucket()
	}
	return c.name, value
}

// readElement decodes the name and kind of the element at the iterator, and returns the value if it is a key. For a nested
// bucket, the iterator may be on any row inside that bucket.
func (c *Cursor) readElement() (value []byte) {
	tx := c.bucket.tx
	rest := c.it.Key()[len(c.bucket.prefix):]
	var name []byte
	if i := bytes.IndexByte(rest, byteEscape); i > 0 && i+1 < len(rest) && rest[i+1] != escapedZero {
		// The name contains no zero byte, so it needs no unescaping.
		name, c.kind = rest[:i], elementKind(rest[i+1])
	} else {
		var err error
		name, c.kind, _, err = cutElement(tx.keyBuf[:0], rest)
		mustRead(err)
		tx.keyBuf = name
		if tx.arena.lend && !c.lending {
			name = bytes.Clone(name)
		}
	}
	if c.lending {
		c.nameBuf = append(c.nameBuf[:0], name...)
		c.name = c.nameBuf
	}
	if c.kind == kindBucket {
		if !c.lending {
			c.name = tx.arena.copy(name)
		}
		return nil
	}
	v, err := c.it.ValueAndErr()
	mustRead(err)
	if c.lending {
		return v[:len(v):len(v)]
	}
	c.name, value = tx.arena.copyPair(name, v)
	return value
}

// passBucket caches the row of the nested bucket at the cursor, because the caller will probably open that bucket. It does
// nothing unless the iterator is on the bucket's own row.
func (c *Cursor) passBucket() {
	tx := c.bucket.tx
	if c.seen != tx.writes {
		return
	}
	key := c.it.Key()
	if !bytes.Equal(key, c.bucket.child(c.name, endBucket)) {
		return
	}
	v, err := c.it.ValueAndErr()
	mustRead(err)
	row, err := decodeBucketRow(v)
	mustRead(err)
	tx.passed.set(key, row, tx.bucketVersion)
}

// release returns the iterator to the transaction. The cursor keeps its position.
func (c *Cursor) release() {
	if c.it != nil {
		c.bucket.tx.takeBack(c)
	}
}

// iterators is a transaction's pool of store iterators. A cursor borrows an iterator, and can lose it at any time because it
// tracks its position by name. So cursors need no closing, and many cursors share a few iterators.
type iterators struct {
	idle    []rowstore.Iterator
	lent    []*Cursor // ordinary (copying) cursors that hold an iterator
	lending []*Cursor // cursors from LendingCursor that hold an iterator; takeOne never takes theirs away
	victim  int       // index in lent of the cursor that last lost its iterator
}

const (
	maxIdleIterators = 8
	maxLentIterators = 64
)

// newIterator returns an iterator over [lower, upper) that sees all writes so far.
func (tx *Tx) newIterator(lower, upper []byte) rowstore.Iterator {
	tx.order() // must come first, because it may close the idle iterators
	if n := len(tx.iters.idle); n > 0 {
		it := tx.iters.idle[n-1]
		tx.iters.idle = tx.iters.idle[:n-1]
		it.Reset(lower, upper)
		return it
	}
	it, err := tx.rows.Iterate(lower, upper)
	mustRead(err)
	return it
}

// freeIterator puts an iterator back in the pool, or closes it if the pool is full.
func (tx *Tx) freeIterator(it rowstore.Iterator) {
	if len(tx.iters.idle) < maxIdleIterators {
		tx.iters.idle = append(tx.iters.idle, it)
		return
	}
	mustRead(it.Close())
}

// lend gives a cursor an iterator of its own.
func (tx *Tx) lend(c *Cursor) {
	its := &tx.iters
	if len(its.lent) > 0 && len(its.lent)+len(its.lending) >= maxLentIterators {
		tx.takeOne()
	}
	c.it = tx.newIterator(c.bounds())
	holders := its.holders(c)
	c.slot = len(*holders)
	*holders = append(*holders, c)
}

// holders returns the list, lent or lending, that a cursor is in while it holds an iterator.
func (its *iterators) holders(c *Cursor) *[]*Cursor {
	if c.lending {
		return &its.lending
	}
	return &its.lent
}

// takeOne takes the iterator away from one ordinary (copying) cursor. It never takes a LendingCursor's iterator, because the keys
// and values that such a cursor has returned point into the iterator's memory. So more than maxLentIterators iterators may be in use.
func (tx *Tx) takeOne() {
	its := &tx.iters
	its.victim = (its.victim + 1) % len(its.lent)
	tx.takeBack(its.lent[its.victim])
}

// takeBack returns the cursor's iterator to the pool.
func (tx *Tx) takeBack(c *Cursor) {
	list := tx.iters.holders(c)
	holders := *list
	last := len(holders) - 1
	holders[c.slot] = holders[last]
	holders[c.slot].slot = c.slot
	holders[last] = nil
	*list = holders[:last]
	it := c.it
	c.it, c.onRow = nil, false
	tx.freeIterator(it)
}

// close closes all iterators, so each cursor's next move seeks with a new iterator. It ignores errors, because they were reported
// when they occurred.
func (its *iterators) close() {
	for _, holders := range [][]*Cursor{its.lent, its.lending} {
		for _, c := range holders {
			_ = c.it.Close()
			c.it, c.onRow = nil, false
		}
	}
	for _, it := range its.idle {
		_ = it.Close()
	}
	*its = iterators{}
}
