package kv

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Size limits of keys and values, in bytes.
const (
	// MaxKeySize is the largest length of a key or a bucket's name.
	MaxKeySize = 32768
	// MaxValueSize is the largest length of a value.
	MaxValueSize = (1 << 31) - 2
)

// Defaults of DB.MaxBatchSize and DB.MaxBatchDelay.
const (
	DefaultMaxBatchSize  = 1000
	DefaultMaxBatchDelay = 10 * time.Millisecond
)

// DB is a database: either a namespace of an Engine, or a standalone directory opened by Open. Its methods are safe for
// concurrent use. Its fields may be changed only while no call is running. The zero DB is closed.
type DB struct {
	// NoSync lets Commit return before the transaction is on disk. It has an effect only where commits are synced: in standalone
	// databases, and in engines with WALSync.
	NoSync bool

	// NoMemory disables the caches shared between transactions (of rows, and of the first row of each queue). Transactions see the
	// same data, but are slower. It must not be changed while a transaction is open.
	NoMemory bool

	// MaxBatchSize is the maximum number of Batch calls that share a transaction. Zero or less disables batching.
	MaxBatchSize int

	// MaxBatchDelay is how long a Batch call waits for other calls. Zero or less disables batching.
	MaxBatchDelay time.Duration

	// The fields below exist for programs written for bbolt. They have no effect.
	StrictMode      bool
	NoFreelistSync  bool
	FreelistType    FreelistType
	NoGrowSync      bool
	PreLoadFreelist bool
	MmapFlags       int
	AllocSize       int
	Mlock           bool

	path    string
	engine  *Engine
	ns      *namespace
	alone   bool // the engine serves only this handle, so Close closes both
	logger  Logger
	gate    gate // counts open transactions, and rejects new ones after Close
	batches batcher
	txCount atomic.Int64 // number of read transactions started
	txOpen  atomic.Int64 // number of open read transactions
}

func newDB(e *Engine, ns *namespace, path string) *DB {
	db := &DB{
		MaxBatchSize:  DefaultMaxBatchSize,
		MaxBatchDelay: DefaultMaxBatchDelay,
		path:          path,
		engine:        e,
		ns:            ns,
	}
	db.gate.init()
	return db
}

// Path returns the directory, as it was given when it was opened.
func (db *DB) Path() string { return db.path }

// String describes the handle.
func (db *DB) String() string { return fmt.Sprintf("DB<%q>", db.path) }

// GoString describes the handle as Go source.
func (db *DB) GoString() string { return fmt.Sprintf("kv.DB{path:%q}", db.path) }

// IsReadOnly reports whether the database was opened for reading only.
func (db *DB) IsReadOnly() bool { return db.engine != nil && db.engine.opts.ReadOnly }

// Begin starts a transaction, which must be ended by Commit or Rollback. A write transaction waits for the previous write
// transaction to end. A read transaction never waits.
func (db *DB) Begin(writable bool) (*Tx, error) {
	if writable {
		return db.beginWrite()
	}
	return db.beginRead()
}

func (db *DB) beginRead() (*Tx, error) {
	if !db.gate.enter() {
		return nil, ErrDatabaseNotOpen
	}
	tx, err := newReadTx(db)
	if err != nil {
		db.gate.leave()
		return nil, err
	}
	db.txCount.Add(1)
	db.txOpen.Add(1)
	return tx, nil
}

func (db *DB) beginWrite() (*Tx, error) {
	if db.IsReadOnly() {
		return nil, ErrDatabaseReadOnly
	}
	if !db.gate.enter() {
		return nil, ErrDatabaseNotOpen
	}
	db.ns.writer.Lock()
	if !db.gate.isOpen() {
		// The database was closed while we waited for the lock. Leave the gate so that Close can finish.
		db.ns.writer.Unlock()
		db.gate.leave()
		return nil, ErrDatabaseNotOpen
	}
	tx, err := newWriteTx(db)
	if err != nil {
		db.ns.writer.Unlock()
		db.gate.leave()
	}
	return tx, err
}

// ended is called once by each transaction, after it has released its other resources.
func (db *DB) ended(tx *Tx) {
	if tx.writable {
		db.ns.writer.Unlock()
	} else {
		db.txOpen.Add(-1)
	}
	db.gate.leave()
}

// Update runs fn in a write transaction and commits it. If fn returns an error or panics, the transaction is rolled back and
// the caller gets the same error or panic.
func (db *DB) Update(fn func(*Tx) error) error {
	tx, err := db.Begin(true)
	if err != nil {
		return err
	}
	defer tx.abandon()
	if err := tx.runManaged(fn); err != nil {
		return err
	}
	return tx.Commit()
}

// View runs fn in a read transaction.
func (db *DB) View(fn func(*Tx) error) error {
	tx, err := db.Begin(false)
	if err != nil {
		return err
	}
	defer tx.abandon()
	return tx.runManaged(fn)
}

// Sync makes everything committed durable, also in the other namespaces of the engine.
func (db *DB) Sync() error {
	if !db.gate.enter() {
		return ErrDatabaseNotOpen
	}
	defer db.gate.leave()
	return db.engine.Sync()
}

// Close waits for open transactions and closes the handle. It closes the engine too only if the database was opened by Open. A
// second Close returns nil.
func (db *DB) Close() error {
	if !db.gate.close() || db.engine == nil {
		return nil
	}
	db.engine.forget(db)
	if db.alone {
		return db.engine.Close()
	}
	return nil
}

// gate counts operations in flight. Closing the gate rejects new operations and waits for the running ones. The zero gate is
// closed.
type gate struct {
	mu     sync.Mutex
	left   sync.Cond // signalled when the number of operations in flight drops to zero
	open   bool
	inside int
}

func (g *gate) init() {
	g.left.L = &g.mu
	g.open = true
}

// enter reports whether the gate is open. If it returns true, the caller must call leave.
func (g *gate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open {
		g.inside++
	}
	return g.open
}

func (g *gate) isOpen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.inside == 0 && !g.open {
		g.left.Broadcast()
	}
}

// close closes the gate, waits for the operations in flight, and reports whether this call was the first to close it.
func (g *gate) close() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := g.open
	g.open = false
	for g.inside > 0 {
		g.left.Wait()
	}
	return first
}
