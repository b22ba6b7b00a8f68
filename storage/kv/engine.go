package kv

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/storage/compactions"
	"github.com/skerrydb/skerry/storage/kv/rowstore"
	"github.com/skerrydb/skerry/storage/paced"
)

// Engine is a store directory that holds many namespaces, each of them a separate database. Its methods are safe for
// concurrent use.
type Engine struct {
	opts    EngineOptions
	dir     *engineDir
	fs      storeFS
	store   rowstore.Store
	events  *engineEvents
	durable durable
	syncer  *syncer
	gate    gate // counts calls in flight, and rejects new ones after Close
	// opened counts the open handles, for Pebble's callbacks, which must not wait for mu.
	opened atomic.Int64
	// written is the size of all commits.
	written atomic.Uint64

	mu         sync.Mutex
	handles    map[uint64]*DB        // open handles
	namespaces map[uint64]*namespace // every namespace that has been opened
	scratch    uint64                // number of the latest scratch directory

	rows       rowCache
	blocks     blockPool // pool of blocks for the transactions' arenas
	txBytesMax int       // maximum size of one transaction's writes
}

// namespace is the state shared by all handles of one namespace. It outlives the handles.
type namespace struct {
	id     uint64
	span   rowstore.Namespace
	meta   []byte     // key of the meta row
	root   span       // key range of the root bucket
	writer sync.Mutex // held by the write transaction, a restore or a drop
	txID   uint64     // ID of the last commit; guarded by writer

	rows  namespaceCache
	heads heads
}

// replaced runs fn, which replaces all rows of the namespace, and invalidates the namespace's caches.
func (ns *namespace) replaced(fn func() error) error {
	return ns.heads.forget(func() error { return ns.rows.forget(fn) })
}

// firstTxID is the transaction ID of a namespace that has never been written.
const firstTxID = 1

// OpenEngine opens the store in dir, and creates the directory and its parents if they are missing. The error wraps
// ErrForeignDirectory if dir holds unrelated files, ErrNewerFormat if a later version wrote it, and ErrInUse if it is already
// open (unless both opens are read-only). In these cases the directory is left unchanged.
func OpenEngine(dir string, opts EngineOptions) (*Engine, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	opts = opts.withDefaults()
	d, err := openDir(opts.FS, dir, opts.ReadOnly)
	if err != nil {
		return nil, err
	}
	events := newEngineEvents(opts.Logger)
	fs := newStoreFS(opts.FS, opts.slowDiskAfter, events)
	if opts.ReadOnly {
		fs.FS = unlockedFS{fs.FS}
	}
	if d.unlocked != nil {
		opts.Logger.Warn("store opened without a lock", zap.String("directory", dir), zap.Error(d.unlocked))
	}
	blocks := newBlockCache(opts)
	defer blocks.cache.Unref() // An open store has its own reference.
	options := pebbleOptions(opts, evictingFS{fs.FS, &blocks.evictor}, events)
	options.Cache = blocks.cache
	e := newEngine(opts, d, events)
	if opts.LongLived != nil {
		options.Experimental.SpanPolicyFunc = lifetimeSpans(opts.LongLived, &e.opened)
	}
	store, err := compactions.Open(d.join(dirData), options, opts.CompactAfter, opts.CompactPace)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("kv: open %s: %w", dir, err), fs.free(), d.close())
	}
	blocks.store = store
	blocks.fit()
	e.fs = fs
	e.begin(&pebbleStore{Engine: e, pebble: store, cache: blocks, tableOptions: tableOptions(opts, store, fs.FS, events)})
	return e, nil
}

// EngineOver returns an engine that keeps its rows in the given store instead of Pebble. It is meant only for comparing
// stores. Closing the engine closes the store. Only two options have an effect: Durability decides whether commits are
// synced, and CacheBytes sizes the row cache. dir is used only as the result of DB.Path.
func EngineOver(store rowstore.Store, dir string, opts EngineOptions) (*Engine, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	opts = opts.withDefaults()
	e := newEngine(opts, &engineDir{path: dir}, newEngineEvents(opts.Logger))
	e.begin(store)
	return e, nil
}

func newEngine(opts EngineOptions, dir *engineDir, events *engineEvents) *Engine {
	return &Engine{
		opts:       opts,
		dir:        dir,
		events:     events,
		handles:    map[uint64]*DB{},
		namespaces: map[uint64]*namespace{},
		txBytesMax: maxTxBytes,
	}
}

func (e *Engine) begin(store rowstore.Store) {
	e.store = store
	e.rows.setLimit(min(e.opts.CacheBytes/rowCacheShare, max(e.opts.CacheBytes/64, ampleRowCacheBytes), maxRowCacheBytes))
	e.durable.sync = store.Sync
	e.syncer = newSyncer(e.durable.flush)
	e.gate.init()
}

// Unlocked returns the reason why the store's directory is not locked, or nil if it is locked. Only a read-only store can be open
// without the lock, which happens if the lock file is missing or cannot be opened. Nothing then stops another process from
// writing to the store, and such writes would make this engine's reads fail.
func (e *Engine) Unlocked() error { return e.dir.unlocked }

// DB returns the database of a new or existing namespace. While the handle is open, calls for the same namespace return the
// same handle. Closing the engine also closes the handle.
func (e *Engine) DB(namespace uint64) (*DB, error) {
	if !e.gate.enter() {
		return nil, ErrDatabaseNotOpen
	}
	defer e.gate.leave()
	ns, err := e.namespace(namespace)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if db := e.handles[namespace]; db != nil {
		return db, nil
	}
	db := newDB(e, ns, e.dir.path)
	e.handles[namespace] = db
	e.opened.Add(1)
	return db, nil
}

// namespace returns the shared state of a namespace. The first call reads the meta row.
func (e *Engine) namespace(id uint64) (*namespace, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if ns := e.namespaces[id]; ns != nil {
		return ns, nil
	}
	ns := &namespace{id: id, meta: metaKey(id), root: newSpan(rootPrefix(id))}
	ns.rows.cache = &e.rows
	ns.span.ID = id
	ns.span.Lower, ns.span.Upper = namespaceSpan(id)
	view, err := e.store.View(ns.span)
	if err != nil {
		return nil, fmt.Errorf("kv: open namespace %d: %w", id, err)
	}
	meta, err := readMeta(view, ns)
	if err = errors.Join(err, view.Close()); err != nil {
		return nil, err
	}
	ns.txID = meta.txID
	e.namespaces[id] = ns
	return ns, nil
}

// readMeta reads a namespace's meta row; a missing one means nothing was ever committed.
func readMeta(view rowstore.View, ns *namespace) (metaRow, error) {
	v, held, found, err := view.Get(ns.meta)
	if err != nil {
		return metaRow{}, fmt.Errorf("kv: read meta row of namespace %d: %w", ns.id, err)
	}
	if !found {
		return metaRow{txID: firstTxID}, nil
	}
	row, err := decodeMetaRow(v)
	if held != nil {
		err = errors.Join(err, held.Close())
	}
	return row, err
}

// Namespaces lists, in ascending order, the namespaces that hold a commit.
func (e *Engine) Namespaces() ([]uint64, error) {
	if !e.gate.enter() {
		return nil, ErrDatabaseNotOpen
	}
	defer e.gate.leave()
	ids, err := e.store.Namespaces()
	if err != nil {
		return nil, fmt.Errorf("kv: list namespaces: %w", err)
	}
	return ids, nil
}

// Drop durably removes a namespace and all its contents. It waits for the current write transaction to end. Read transactions that
// are open keep their snapshots. DB handles stay open, and see an empty namespace whose transaction IDs start again from the beginning.
func (e *Engine) Drop(namespace uint64) error {
	if !e.gate.enter() {
		return ErrDatabaseNotOpen
	}
	defer e.gate.leave()
	if e.opts.ReadOnly {
		return ErrDatabaseReadOnly
	}
	ns, err := e.namespace(namespace)
	if paced.IsDamage(err) {
		return e.dropUnreadable(namespace)
	}
	if err != nil {
		return err
	}
	ns.writer.Lock()
	defer ns.writer.Unlock()
	if err := ns.replaced(func() error { return e.store.Drop(ns.span) }); err != nil {
		return fmt.Errorf("kv: drop namespace %d: %w", namespace, err)
	}
	e.durable.written.Add(1)
	ns.txID = firstTxID
	return e.syncer.sync()
}

// dropUnreadable drops a namespace whose meta row is corrupt. Such a namespace cannot be opened, so it has no handles.
func (e *Engine) dropUnreadable(id uint64) error {
	span := rowstore.Namespace{ID: id}
	span.Lower, span.Upper = namespaceSpan(id)
	if err := e.store.Drop(span); err != nil {
		return fmt.Errorf("kv: drop namespace %d: %w", id, err)
	}
	e.durable.written.Add(1)
	return e.syncer.sync()
}

// Sync makes all earlier commits durable, in all namespaces. Concurrent callers share one flush, which starts after their
// calls. After an error, the disk holds an older but consistent state, and the caller may retry.
func (e *Engine) Sync() error {
	if !e.gate.enter() {
		return ErrDatabaseNotOpen
	}
	defer e.gate.leave()
	if e.opts.ReadOnly {
		return nil
	}
	return e.syncer.sync()
}

// Close waits for all transactions and calls, makes everything durable and unlocks the directory. A second Close returns nil.
func (e *Engine) Close() error {
	if !e.shut() {
		return nil
	}
	var err error
	if !e.opts.ReadOnly {
		err = e.syncer.sync()
	}
	return errors.Join(err, e.release())
}

// Abandon closes the engine without syncing, so with NoWAL unsynced commits are lost. Tests use it to simulate a crash.
func (e *Engine) Abandon() error {
	if !e.shut() {
		return nil
	}
	return e.release()
}

// shut closes all handles, waits for calls in flight, and reports whether this was the first call to shut.
func (e *Engine) shut() bool {
	first := e.gate.close()
	e.mu.Lock()
	handles := slices.Collect(maps.Values(e.handles))
	e.mu.Unlock()
	for _, db := range handles {
		db.gate.close()
	}
	return first
}

func (e *Engine) release() error {
	return errors.Join(e.store.Close(), e.dir.close())
}

// forget removes a closed handle from e.handles.
func (e *Engine) forget(db *DB) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.handles[db.ns.id] == db {
		delete(e.handles, db.ns.id)
		e.opened.Add(-1)
	}
}

// syncer coalesces concurrent sync calls into one flush.
//
//	caller A ── flush 1 ──────┤
//	caller B    (waits)       ├── flush 2 ──┤
//	caller C    (joins B)                   ┤
//
// B's flush starts after B's call, so it covers everything that B committed earlier.
type syncer struct {
	flush   func() error
	running chan struct{} // capacity 1; full while a flush runs

	mu   sync.Mutex
	next *syncCall // the pending flush, which new callers join; nil if there is none
}

type syncCall struct {
	done chan struct{}
	err  error
}

func newSyncer(flush func() error) *syncer {
	return &syncer{flush: flush, running: make(chan struct{}, 1)}
}

func (s *syncer) sync() error {
	s.mu.Lock()
	if c := s.next; c != nil {
		s.mu.Unlock()
		<-c.done
		return c.err
	}
	c := &syncCall{done: make(chan struct{})}
	s.next = c
	s.mu.Unlock()

	s.running <- struct{}{}
	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()
	c.err = s.flush()
	<-s.running
	close(c.done)
	return c.err
}

// durable tracks which of an engine's commits are durable, so that needless syncs are skipped.
type durable struct {
	sync    func() error  // makes all applied commits durable
	written atomic.Uint64 // number of commits applied
	safe    uint64        // number of commits that the last successful sync made durable; only the running flush uses it
}

// flush returns nil when everything applied before the call is durable.
func (d *durable) flush() error {
	written := d.written.Load()
	if written == d.safe {
		return nil
	}
	if err := d.sync(); err != nil {
		return fmt.Errorf("kv: sync: %w", err)
	}
	d.safe = written
	return nil
}
