package statemachine

import (
	"errors"
	"fmt"
	"io"
	"sync"

	sm "github.com/lni/dragonboat/v4/statemachine"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/outline"
	"github.com/skerrydb/skerry/storage/kv"
)

// Machine is a replica of a group. It implements dragonboat's on-disk state machine on one namespace of the node's store.
// Dragonboat calls Update from one goroutine at a time. Lookup, PrepareSnapshot and SaveSnapshot may run concurrently with
// Update.
type Machine struct {
	db       *kv.DB
	handlers map[raftlogv1.Kind]versionedHandler
	memory   *memory
	// beforeFormat runs before rows of a data format that is new to the group are written. It may be nil; see BeforeFormat.
	beforeFormat func(uint32) error

	// applying is locked while entries are applied.
	applying sync.Mutex
	watches  []*Watch
	awaited  awaited

	mu sync.Mutex
	// prepared holds the read transactions that PrepareSnapshot has opened and SaveSnapshot has not closed yet.
	prepared map[*kv.Tx]struct{}
}

var _ sm.IOnDiskStateMachine = (*Machine)(nil)

// NewData returns the machine of a data group. The store must hold nothing but
// the group's state; Close leaves it open.
//
// The cache is shared by the groups of a node.
func NewData(db *kv.DB, cache *Cache) *Machine { return newMachine(db, cache, dataHandlers) }

// NewDirectory returns the machine of the directory group.
func NewDirectory(db *kv.DB, cache *Cache) *Machine {
	return newMachine(db, cache, directoryHandlers)
}

func newMachine(db *kv.DB, cache *Cache, handlers map[raftlogv1.Kind]versionedHandler) *Machine {
	return &Machine{db: db, handlers: handlers, memory: newMemory(db, cache), prepared: map[*kv.Tx]struct{}{}}
}

// NoMemory turns off all caching between transactions, in the machine and in its store. Tests use it to show that caches change
// no row and no response. Call it before the machine is used.
func (m *Machine) NoMemory() { m.memory.turnOff() }

// BeforeFormat sets a callback that runs before a command or a snapshot writes rows of data format 2 or later. The callback may
// run more than once for a format, and an error from it stops the replica. Call BeforeFormat before the machine is used.
func (m *Machine) BeforeFormat(do func(format uint32) error) { m.beforeFormat = do }

// Cache holds the strings and label sets of index shards for all machines of a node. Its size in bytes is limited. It is safe for
// concurrent use.
type Cache = index.Cache

// NewCache returns a cache with an approximate size limit in bytes.
func NewCache(bytes int) *Cache { return index.NewCache(bytes) }

// Open returns the index of the last entry whose changes the store holds.
func (m *Machine) Open(<-chan struct{}) (uint64, error) {
	h, err := m.storedHeader()
	return h.applied, err
}

func (m *Machine) storedHeader() (h header, err error) {
	err = m.db.View(func(tx *kv.Tx) (err error) {
		h, err = loadHeader(tx)
		return err
	})
	return h, err
}

// Update applies Raft entries in one transaction. If they include the MARK command that AwaitMark waits for, the entries after that
// command go into a second transaction. Each entry's result holds an encoded raftlog.v1.Results.
func (m *Machine) Update(entries []sm.Entry) ([]sm.Entry, error) {
	m.applying.Lock()
	defer m.applying.Unlock()
	marked, err := m.apply(entries)
	if marked == 0 || err != nil {
		return entries, err
	}
	state, err := m.db.Begin(false)
	if err != nil {
		return entries, err
	}
	m.awaited.reached(entries[marked-1].Index, state)
	m.awaited = awaited{}
	_, err = m.apply(entries[marked:])
	return entries, err
}

// apply applies entries in one transaction. If it reaches the MARK command that AwaitMark waits for, it stops and returns the
// number of entries applied. Otherwise it returns 0.
func (m *Machine) apply(entries []sm.Entry) (marked int, err error) {
	err = m.memory.update(func(tx *kv.Tx, known *groupState) error {
		var outlines *outline.Update
		if len(entries) > 0 {
			outlines = m.memory.outlines.Load().Begin(entries[len(entries)-1].Index, known.header.logTime)
		}
		m.follow(tx, outlines)
		u := m.newUpdate(tx, known)
		for i := range entries {
			data, err := u.entry(entries[i])
			if err != nil {
				return fmt.Errorf("entry %d: %w", entries[i].Index, err)
			}
			entries[i].Result = sm.Result{Value: uint64(len(data)), Data: data}
			if u.marked {
				marked = i + 1
				break
			}
		}
		err := u.finish()
		outlines.End(u.index)
		return err
	})
	return marked, err
}

// LogTime returns the log time of the applied state, in Unix nanoseconds. It must not run concurrently with Update.
func (m *Machine) LogTime() (int64, error) {
	if known := m.memory.group; known != nil {
		return known.header.logTime, nil
	}
	h, err := m.storedHeader()
	return h.logTime, err
}

// Lookup runs a Query and returns its result.
func (m *Machine) Lookup(query any) (any, error) {
	q, ok := query.(Query)
	if !ok {
		return nil, fmt.Errorf("statemachine: %T is not a query", query)
	}
	var answer any
	outlines := m.memory.outlines.Load() // a set is closed before the state is replaced, so it fits any later snapshot
	err := m.db.View(func(tx *kv.Tx) error {
		v, err := newView(tx, m.memory)
		if err != nil {
			return err
		}
		v.outlines = outlines
		answer, err = q.read(v)
		return err
	})
	return answer, err
}

// Sync makes everything applied durable.
func (m *Machine) Sync() error { return m.db.Sync() }

// PrepareSnapshot pins the current state.
func (m *Machine) PrepareSnapshot() (any, error) {
	tx, err := m.db.Begin(false)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.prepared[tx] = struct{}{}
	m.mu.Unlock()
	return tx, nil
}

// SaveSnapshot writes the state that PrepareSnapshot pinned.
func (m *Machine) SaveSnapshot(prepared any, w io.Writer, stop <-chan struct{}) error {
	tx, ok := prepared.(*kv.Tx)
	if !ok || !m.release(tx) {
		return fmt.Errorf("statemachine: %T is not a prepared snapshot", prepared)
	}
	_, err := tx.WriteTo(stoppableWriter{w, stop})
	return errors.Join(err, tx.Rollback())
}

// RecoverFromSnapshot atomically replaces the state with a snapshot.
func (m *Machine) RecoverFromSnapshot(r io.Reader, stop <-chan struct{}) error {
	return m.memory.replace(func() error {
		return m.db.RestoreAfter(stoppableReader{r, stop}, headerBucket, stateKey, func(state []byte) error {
			h, err := decodeHeader(state)
			if err != nil || h.format == 0 || m.beforeFormat == nil {
				return err
			}
			return m.beforeFormat(h.format)
		})
	})
}

// Close releases snapshots that were prepared but never saved.
func (m *Machine) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.memory.outlines.Swap(nil).Close()
	var errs []error
	for tx := range m.prepared {
		errs = append(errs, tx.Rollback())
	}
	clear(m.prepared)
	return errors.Join(errs...)
}

func (m *Machine) release(tx *kv.Tx) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.prepared[tx]
	delete(m.prepared, tx)
	return ok
}

type stoppableWriter struct {
	w    io.Writer
	stop <-chan struct{}
}

func (s stoppableWriter) Write(p []byte) (int, error) {
	select {
	case <-s.stop:
		return 0, sm.ErrSnapshotStopped
	default:
		return s.w.Write(p)
	}
}

type stoppableReader struct {
	r    io.Reader
	stop <-chan struct{}
}

func (s stoppableReader) Read(p []byte) (int, error) {
	select {
	case <-s.stop:
		return 0, sm.ErrSnapshotStopped
	default:
		return s.r.Read(p)
	}
}
