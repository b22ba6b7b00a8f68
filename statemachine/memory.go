package statemachine

import (
	"slices"
	"sync/atomic"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/outline"
	"github.com/skerrydb/skerry/statemachine/internal/ranges"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/statemachine/tombstones"
	"github.com/skerrydb/skerry/storage/kv"
)

// memory owns all caches that a replica keeps between transactions. The caches never change a row or a response.
//
//	cache                            valid for                     size limit
//	group state                      the next update               8,192 to 16,384 keys per table; see also outbox.Issued
//	ranges after the last update     readers of that state         all ranges
//	cutoff times in segments         states from their last change all deletions
//	outlines of wide tenants         the same, for each part       the node's Cache
//	contents of index shards         all states, by version        the node's Cache
//
// The group state stays valid because Update is the only writer, and each update starts where the last one ended. All these
// caches are dropped when an update fails or a snapshot is installed. The store manages its own caches (see package kv),
// and is only told which rows are worth caching.
type memory struct {
	db     *kv.DB
	index  *index.GroupCache
	group  *groupState // nil if it must be loaded from the store
	blocks *metastorev1.BlockDecoder
	off    bool
	wide   int // the number of shards from which a tenant gets an outline
	// Readers use the following fields concurrently with updates.
	left     atomic.Pointer[leftRanges]
	cutoffs  atomic.Pointer[cutoffs]     // nil until the first update
	outlines atomic.Pointer[outline.Set] // nil if caching is turned off, and while a snapshot is installed
	changes  changes
}

// leftRanges holds the ranges as of the last update. Readers can share the table of ranges, because an update replaces the table
// and never modifies it.
type leftRanges struct {
	applied uint64
	table   ranges.Table
	// moving is true if the group is the source or target of a range move.
	moving bool
}

// groupState is the cached state that each update starts with.
type groupState struct {
	header header
	ranges ranges.Table
	// moves lists the range moves in which the group is the source or the target.
	moves []*raftlogv1.Move
	// received is the highest number of any attempt to copy a range to this group; see moves.Group.Received.
	received uint64
	deleted  deletions.Known
	// services holds the deleted services of both keyspaces.
	services raftlogv1.ServiceCutoffs
	cutoffs  *cutoffs
	// lastCutoff is the latest cutoff time of any deletion.
	lastCutoff uint64
	restored   *raftlogv1.RestoreProgress
	// made is true once all compaction tables are known to exist.
	made            bool
	knownQueue      *queue.Known
	knownTombstones *tombstones.Known
	knownReplaced   *replaced.Known
	knownIssued     *outbox.Issued
}

func newMemory(db *kv.DB, cache *Cache) *memory {
	db.CacheRows(slices.Concat(
		[]kv.Rows{{Bucket: headerBucket}}, heads.HotRows(), jobs.HotRows(), queue.HotRows(), tombstones.HotRows(), outbox.HotRows(),
		[]kv.Rows{{Bucket: deletions.Name()}, {Bucket: scansBucket}},
	)...)
	db.StampFamilies(index.Families()...)
	m := &memory{db: db, index: cache.Group(), blocks: &metastorev1.BlockDecoder{}, wide: outline.Wide}
	m.outlines.Store(outline.NewSet(m.index, m.wide))
	return m
}

// turnOff disables all caching.
func (m *memory) turnOff() {
	m.off = true
	m.db.NoMemory = true
	m.forget()
	m.index = index.NewCache(0).Group()
}

func (m *memory) forget() {
	m.group = nil
	m.left.Store(nil)
	m.cutoffs.Store(nil)
	m.outlines.Swap(nil).Close()
	if !m.off {
		m.outlines.Store(outline.NewSet(m.index, m.wide))
	}
	m.index.Clear()
}

// ranges returns the ranges and moves in a reader's state. The caller must not change them.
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

// update runs fn in a write transaction. fn gets the cached group state, and must keep it consistent with what it writes to the store.
func (m *memory) update(fn func(*kv.Tx, *groupState) error) error {
	known := m.group
	m.group = nil
	committed := false
	defer func() {
		if !committed { // this also runs after a panic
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
		err := fn(tx, known)
		if !m.off {
			m.cutoffs.Store(known.cutoffs) // before the commit, so that no reader of the new state gets the old cutoffs
		}
		return err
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

// replace runs fn, which replaces the whole contents of the store.
func (m *memory) replace(fn func() error) error {
	// Drop the caches afterwards, because concurrent readers can still fill them from the old state while fn runs.
	defer m.forget()
	m.cutoffs.Store(nil)
	m.outlines.Swap(nil).Close()
	return fn()
}

func loadGroupState(tx *kv.Tx) (*groupState, error) {
	s := &groupState{knownQueue: queue.NewKnown(), knownTombstones: tombstones.NewKnown(), knownReplaced: replaced.NewKnown(), knownIssued: outbox.NewIssued()}
	var err error
	if s.header, err = loadHeader(tx); err != nil {
		return nil, err
	}
	if err = s.loadDeletions(tx); err != nil {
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

// loadMoves reads the group's moves. It skips the read if the group's data format is too old to have moves.
func loadMoves(tx *kv.Tx, h *header) ([]*raftlogv1.Move, uint64, error) {
	if !clusterv1.FeatureMoves.In(h.format) {
		return nil, 0, nil
	}
	return moves.Load(tx)
}

// LongLived returns the root buckets that grow with the history, for kv.EngineOptions.
func LongLived() *kv.RootBuckets { return &kv.RootBuckets{Names: index.LongLived()} }
