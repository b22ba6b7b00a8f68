package statemachine

import (
	"sync/atomic"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/deletions"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/statemachine/ranges"
	"github.com/skerrydb/skerry/statemachine/tombstones"
	"github.com/skerrydb/skerry/storage/kv"
)

// memory owns all that a replica remembers of its store from one transaction to the next,
// so that it need not be read again. What it remembers changes no row and no answer.
//
//	what                                  valid for                 bounded by
//	what the last update left (group)     the next update           some thousand keys of each table
//	its ranges (left)                     readers of that state     all of them
//	incarnations of streams               all states                1,024 streams
//	finished transfers of streams         that state and later ones 1,024 streams
//	what was read of index shards         all states, by version    the node's Cache
//	the store's own: where queues begin,  all states, by version    the store
//	buckets that are there
//
// The store looks after its own. All else goes when an update fails, and when the store's
// contents are replaced.
type memory struct {
	db     *kv.DB
	index  *index.GroupCache
	group  *groupState // nil: to be read from the store
	blocks *metastorev1.BlockDecoder
	off    bool
	// What readers need of it.
	left         atomic.Pointer[leftRanges]
	incarnations atomic.Pointer[incarnations]
	settled      atomic.Pointer[outbox.Settled]
}

// leftRanges are the ranges that an update left. Updates replace a table, and never change one.
type leftRanges struct {
	applied uint64
	table   ranges.Table
	// The group takes part in a move.
	moving bool
}

// groupState is what every update begins with.
type groupState struct {
	header header
	ranges ranges.Table
	// That the group takes part in.
	moves []*raftlogv1.Move
	// The highest copy of a range that ever began here.
	received uint64
	deleted  deletions.Known
	restored *raftlogv1.RestoreProgress
	// All tables of compaction are there.
	made            bool
	knownQueue      *queue.Known
	knownTombstones *tombstones.Known
	knownReplaced   *replaced.Known
	knownIssued     *outbox.Issued
}

func newMemory(db *kv.DB, cache *Cache) *memory {
	m := &memory{db: db, index: cache.Group(), blocks: &metastorev1.BlockDecoder{}}
	m.incarnations.Store(&incarnations{})
	m.settled.Store(&outbox.Settled{})
	return m
}

// turnOff lets nothing be remembered from here on.
func (m *memory) turnOff() {
	m.incarnations.Store(nil)
	m.settled.Store(nil)
	m.forget()
	m.index, m.off, m.db.NoMemory = index.NewCache(0).Group(), true, true
}

func (m *memory) forget() {
	m.group = nil
	m.left.Store(nil)
	if m.incarnations.Load() != nil {
		m.incarnations.Store(&incarnations{})
		m.settled.Store(&outbox.Settled{})
	}
	m.index.Clear()
}

// ranges returns the ranges and the moves of a reader's state. The reader must not change them.
func (m *memory) ranges(tx *kv.Tx, h *header) (ranges.Table, []*raftlogv1.Move, error) {
	if left := m.left.Load(); left != nil && left.applied == h.applied && !left.moving {
		return left.table, nil, nil
	}
	table, err := ranges.Load(tx)
	if err != nil {
		return table, nil, err
	}
	under, _, err := loadMoves(tx, h)
	return table, under, err
}

// update runs fn in a transaction that changes the state that it is given, and the store with
// it.
func (m *memory) update(fn func(*kv.Tx, *groupState) error) error {
	known := m.group
	m.group = nil
	committed := false
	defer func() {
		if !committed { // also after a panic
			m.forget()
		}
	}()
	err := m.db.Update(func(tx *kv.Tx) error {
		if known == nil {
			var err error
			if known, err = loadGroupState(tx); err != nil {
				return err
			}
		}
		return fn(tx, known)
	})
	committed = err == nil
	switch {
	case !committed:
	case m.off:
		m.blocks = &metastorev1.BlockDecoder{}
	default:
		m.group = known
		m.left.Store(&leftRanges{known.header.applied, known.ranges, len(known.moves) > 0})
	}
	return err
}

// replace runs fn, which replaces all that the store holds.
func (m *memory) replace(fn func() error) error {
	// Readers run beside it: what they leave until its end is of the state before.
	defer m.forget()
	return fn()
}

func loadGroupState(tx *kv.Tx) (*groupState, error) {
	s := &groupState{knownQueue: queue.NewKnown(), knownTombstones: tombstones.NewKnown(), knownReplaced: replaced.NewKnown(), knownIssued: outbox.NewIssued()}
	var err error
	if s.header, err = loadHeader(tx); err != nil {
		return nil, err
	}
	if s.deleted, err = deletions.Load(tx); err != nil {
		return nil, err
	}
	if s.ranges, err = ranges.Load(tx); err != nil {
		return nil, err
	}
	if s.restored, err = loadRestore(tx); err != nil {
		return nil, err
	}
	s.moves, s.received, err = loadMoves(tx, &s.header)
	return s, err
}

// loadMoves reads the moves of a group that ever took part in one.
func loadMoves(tx *kv.Tx, h *header) ([]*raftlogv1.Move, uint64, error) {
	if !clusterv1.FeatureMoves.In(h.format) {
		return nil, 0, nil
	}
	return moves.Load(tx)
}
