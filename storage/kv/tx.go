package kv

import (
	"fmt"
	"io"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// Tx is a transaction. It sees a fixed snapshot of the database, plus its own writes if it is writable. It must be used by one
// goroutine; only Check may run concurrently. Reads panic if the store's files are unreadable, so that an unreadable row is
// never mistaken for a missing one.
type Tx struct {
	// WriteFlag exists for programs written for bbolt. It has no effect.
	WriteFlag int

	db       *DB // nil after the transaction has ended
	writable bool
	managed  bool // the transaction is running inside Update, View or Batch
	id       uint64

	rows   rowstore.View   // the transaction's view of the rows; nil after it has ended
	writer rowstore.Writer // in a write transaction, the same object as tx.rows; otherwise nil

	// These two fields serve the row cache. tx.cacheCommit is the number of a commit that the transaction's snapshot includes.
	cacheCommit uint64
	pending     pendingRows
	// These two fields serve the cache of each queue's first row (see the type heads). tx.commits is a lower bound on the number of
	// commits that the transaction sees. tx.heads tracks the transaction's writes to the queues.
	commits uint64
	heads   headWrites

	root          Bucket
	handles       handles // recently opened buckets
	passed        visitedBucket
	writes        uint64 // incremented on each write
	bucketVersion uint64 // incremented when a bucket row that a handle may have cached changes
	removed       uint64 // incremented when a bucket is deleted or moved, after which stale handles may exist

	arena    arena
	keyBuf   []byte // reusable buffer for building row keys
	keyRoom  [128]byte
	rowRoom  [bucketRowLen]byte // reusable buffer for encoding a bucket row or the meta row
	iters    iterators
	onCommit []func()
	follower func(Change)
}

const (
	// maxTxBytes keeps a transaction within the 4 GiB that a Pebble batch can address.
	maxTxBytes = 4<<30 - 64<<20
	// retainedBatchBytes is the largest batch buffer that is reused for the next transaction. It fits a thousand rows of a few KB.
	retainedBatchBytes = 4 << 20
	// rowOverhead is an upper bound on the bytes that a row takes in a batch, in addition to its key and value.
	rowOverhead = 16
)

func newReadTx(db *DB) (tx *Tx, err error) {
	tx = &Tx{db: db, commits: db.ns.heads.applied.Load(), cacheCommit: db.ns.rows.applied.Load()}
	tx.rows, err = db.engine.store.View(db.ns.span)
	if err != nil {
		return nil, fmt.Errorf("kv: begin: %w", err)
	}
	tx.init(db.ns)
	return tx, nil
}

func newWriteTx(db *DB) (*Tx, error) {
	writer, err := db.engine.store.Begin(db.ns.span)
	if err != nil {
		return nil, fmt.Errorf("kv: begin: %w", err)
	}
	tx := &Tx{
		db:          db,
		writable:    true,
		id:          db.ns.txID + 1,
		rows:        writer,
		writer:      writer,
		cacheCommit: db.ns.rows.applied.Load(),
	}
	tx.heads.begin(db.ns.heads.all())
	tx.init(db.ns)
	return tx, nil
}

func (tx *Tx) init(ns *namespace) {
	if tx.db.NoMemory {
		tx.stopCaching()
	}
	tx.root = Bucket{
		FillPercent: DefaultFillPercent,
		tx:          tx,
		span:        ns.root,
		row:         bucketRow{nests: true},
		alive:       true,
	}
	tx.keyBuf = tx.keyRoom[:0]
	tx.arena.pool = &tx.db.engine.blocks
	tx.arena.lend = tx.rows.Stable()
}

// ID returns the transaction's ID. For a reader, that is the ID of the last commit it sees. For a writer, it is that ID plus
// one.
func (tx *Tx) ID() int {
	if tx.id == 0 && tx.db != nil {
		meta, err := readMeta(tx.rows, tx.db.ns)
		mustRead(err)
		tx.id = meta.txID
	}
	return int(tx.id)
}

// DB returns the transaction's database, or nil after the transaction has ended.
func (tx *Tx) DB() *DB { return tx.db }

// Writable reports whether the transaction may write.
func (tx *Tx) Writable() bool { return tx.writable }

// OnCommit registers fn to run after a successful commit, once the transaction is closed and the write lock is released. The
// functions run in the order of registration.
func (tx *Tx) OnCommit(fn func()) { tx.onCommit = append(tx.onCommit, fn) }

// Commit makes the writes visible to transactions that begin later. Whether they are durable when Commit returns depends on the
// database's settings. After an error, nothing was written.
func (tx *Tx) Commit() error {
	tx.refuseManaged("commit")
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := tx.apply(); err != nil {
		tx.end()
		return fmt.Errorf("kv: commit: %w", err)
	}
	tx.db.ns.txID = tx.id
	tx.db.engine.durable.written.Add(1)
	tx.end()
	for _, fn := range tx.onCommit {
		fn()
	}
	return nil
}

// apply adds the meta row with the transaction's ID to the batch, and commits the batch to the store.
func (tx *Tx) apply() error {
	tx.rowRoom = metaRow{txID: tx.id}.encode()
	if err := tx.writer.Set(tx.db.ns.meta, tx.rowRoom[:]); err != nil {
		return err
	}
	tx.iters.close()
	sync := tx.db.engine.opts.Durability == WALSync && !tx.db.NoSync
	return tx.db.ns.heads.commit(&tx.heads, func() error {
		return tx.db.ns.rows.commit(&tx.pending, func() error { return tx.writer.Commit(sync) })
	})
}

// Rollback ends the transaction and discards its writes.
func (tx *Tx) Rollback() error {
	tx.refuseManaged("rollback")
	if tx.db == nil {
		return ErrTxClosed
	}
	tx.end()
	return nil
}

func (tx *Tx) refuseManaged(what string) {
	if tx.managed {
		panic("kv: " + what + " is not allowed inside Update, View or Batch")
	}
}

// runManaged runs fn. While fn runs, Commit and Rollback panic.
func (tx *Tx) runManaged(fn func(*Tx) error) error {
	tx.managed = true
	err := fn(tx)
	tx.managed = false
	return err
}

// abandon ends the transaction if it is still open.
func (tx *Tx) abandon() {
	if tx.db != nil {
		tx.managed = false
		tx.end()
	}
}

// end releases the transaction's resources, including the write lock.
func (tx *Tx) end() {
	tx.iters.close()
	if err := tx.rows.Close(); err != nil {
		// Only log the error, because the caller could not act on it.
		tx.db.engine.events.Errorf("free transaction: %v", err)
	}
	db := tx.db
	tx.db, tx.rows, tx.writer = nil, nil, nil
	tx.handles, tx.pending = handles{}, pendingRows{}
	tx.arena.release()
	db.ended(tx)
}

// checkWritable returns an error if the transaction is closed or read-only. These errors take precedence over all others.
func (tx *Tx) checkWritable() error {
	if tx.db == nil {
		return ErrTxClosed
	}
	if !tx.writable {
		return ErrTxNotWritable
	}
	return nil
}

func (tx *Tx) set(key, value []byte) error {
	if tx.writer.Bytes()+len(key)+len(value)+rowOverhead > tx.db.engine.txBytesMax {
		return ErrTxTooLarge
	}
	if tx.follower != nil {
		tx.notifyFollower(key, value, false)
	}
	tx.writes++
	if len(tx.heads.list) > 0 {
		tx.heads.set(key)
	}
	if err := tx.writer.Set(key, value); err != nil {
		return err
	}
	tx.wrote(key, value, true)
	return nil
}

// remove deletes a row, whether it exists or not.
func (tx *Tx) remove(key []byte) error {
	if tx.writer.Bytes()+len(key)+rowOverhead > tx.db.engine.txBytesMax {
		return ErrTxTooLarge
	}
	if tx.follower != nil {
		tx.notifyFollower(key, nil, true)
	}
	tx.writes++
	if err := tx.writer.Delete(key); err != nil {
		return err
	}
	tx.wrote(key, nil, false)
	return nil
}

// setBucketRow writes the row of an existing bucket, and invalidates the copies that handles have cached.
func (tx *Tx) setBucketRow(key []byte, row bucketRow) error {
	if err := tx.addBucketRow(key, row); err != nil {
		return err
	}
	tx.bucketVersion++
	return nil
}

// addBucketRow writes the row of a new bucket. If the transaction has removed a bucket earlier, a handle of that bucket may have the
// same name as the new one. Only in that case does addBucketRow invalidate the rows that handles have cached.
func (tx *Tx) addBucketRow(key []byte, row bucketRow) error {
	tx.rowRoom = row.encode()
	if err := tx.set(key, tx.rowRoom[:]); err != nil {
		return err
	}
	if tx.removed > 0 {
		tx.bucketVersion++
	}
	return nil
}

// order makes the writes so far visible to iterators. If the existing iterators can never see those writes, it closes them, and
// each cursor's next move seeks with a new iterator.
func (tx *Tx) order() {
	if tx.writes == 0 {
		return
	}
	renewed, err := tx.writer.Order()
	mustRead(err)
	if renewed {
		tx.iters.close()
	}
}

// lookupStored is like lookup, but bypasses the row cache.
func (tx *Tx) lookupStored(key []byte) (value []byte, held io.Closer, found bool) {
	value, held, found, err := tx.rows.Get(key)
	mustRead(err)
	return value, held, found
}

func closeHeld(held io.Closer) {
	if held != nil {
		mustRead(held.Close())
	}
}

// get returns a copy of a row's value that lives as long as the transaction.
func (tx *Tx) get(key []byte) (value []byte, found bool) {
	v, held, found := tx.lookup(key)
	if found {
		value = tx.arena.copy(v)
		closeHeld(held)
	}
	return value, found
}

func (tx *Tx) has(key []byte) bool {
	_, held, found := tx.lookup(key)
	closeHeld(held)
	return found
}

// getBucketRow returns a bucket's own row.
func (tx *Tx) getBucketRow(key []byte) (row bucketRow, found bool) {
	v, held, found := tx.lookup(key)
	if found {
		var err error
		row, err = decodeBucketRow(v)
		closeHeld(held)
		mustRead(err)
	}
	return row, found
}
