package index

import (
	"encoding/binary"
	"fmt"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/internal/recent"
	"github.com/skerrydb/skerry/storage/kv"
)

// openShard is an index shard that a Writer changes.
type openShard struct {
	key        ShardKey
	name       string
	bucket     *kv.Bucket
	record     Record
	dictionary *dictionary
	writing    *writing
	dirty      bool
	// unlisted is true if this transaction has added a segment with an unlisted tenant; see hint.go.
	unlisted bool

	// s.place is the position that the shard's own timeline row had before this transaction, or nil if there was no row. s.moved
	// lists the tenants whose time bounds have changed since then.
	place *place
	live  bool
	moved []*shardTenant

	// hidden maps each deleted tenant to the time, in Unix milliseconds, up to which its datasets in segments are hidden.
	hidden map[string]uint64
	// numbers caches block numbers by ID, because a lookup is often followed by the block's removal.
	numbers map[ulid.ULID][]byte
}

// writing is the state of a shard that its writer caches between transactions.
type writing struct {
	// record is a copy of the stored record.
	record Record
	// ids caches the greatest block IDs, so that most lookups of absent blocks need not read the store. It may still include
	// removed blocks.
	ids recent.IDs
	// tenants holds the time bounds of the tenants seen so far. The field unsettled lists the tenants whose stored bounds are out of date.
	tenants   map[string]*shardTenant
	unsettled []*shardTenant
	// allTenants is true if this writer created the shard, so that the tenants map is complete.
	allTenants bool
	// tail summarizes the blocks that no postings node covers yet, in order. It is nil if it has not been loaded, and is loaded
	// only when a node is about to be written.
	tail []child
}

func newWriting() *writing {
	return &writing{tenants: map[string]*shardTenant{}}
}

func (w *writing) cost() int {
	cost := 700 + 160*len(w.tenants) + 8*cap(w.unsettled) + w.ids.Bytes() + 40*cap(w.tail)
	for _, c := range w.tail {
		cost += 16 + 4*cap(c.series)
	}
	return cost
}

func (s *openShard) wrap(err error) error { return wrap(s.key, err) }

// begin initializes a new, empty shard.
func (s *openShard) begin(entry uint64) {
	s.record = Record{Bounds: emptyBounds, Born: entry, Revision: entry}
	s.writing = newWriting()
	s.restart(entry)
	s.dirty = true
}

// restart starts a new generation, in which strings, series and blocks are numbered from zero.
func (s *openShard) restart(entry uint64) {
	s.record.Born, s.record.Blocks, s.record.ObjectBytes = entry, 0, 0
	s.record.Strings, s.record.Series, s.record.Next, s.record.Settled = 0, 0, 0, 0
	s.writing.tail = []child{} // do not preallocate, because most shards get only a few blocks
	s.dictionary, s.numbers = newDictionary(entry), nil
}

// load prepares an existing shard for writing. It uses the cached writer state if there is any, and otherwise reads the store.
func (s *openShard) load(cache *GroupCache) error {
	s.dictionary, s.writing = cache.take(s.name)
	if s.writing != nil {
		s.begun(s.writing.record)
		return nil
	}
	if s.key.Segments() {
		cache.cache.streamLoads.Add(1)
	}
	rows := newRowCursor(s.bucket)
	defer rows.cursor.Release() // free the iterator early, because a transaction may change thousands of shards
	if err := s.loadRecord(rows); err != nil {
		return err
	}
	s.dictionary, s.writing = cache.dictionary(s.name, s.record.Born, false), newWriting()
	if _, err := s.dictionary.extend(rows, s.record); err != nil {
		return err
	}
	if last, _ := rows.cursor.Last(); len(last) == 1+len(ulid.ULID{}) && last[0] == tagID {
		s.writing.ids = recent.After(ulid.ULID(last[1:]))
	}
	s.dictionary.mu.RLock() // The cache may be replacing the slices by shared ones.
	strings, series := len(s.dictionary.strings)-1, s.dictionary.series.len()
	s.dictionary.mu.RUnlock()
	if strings != int(s.record.Strings) || series != int(s.record.Series) {
		return fmt.Errorf("%w: found %d strings and %d series, but the record counts %d and %d", errDictionary,
			strings, series, s.record.Strings, s.record.Series)
	}
	return s.loadUnsettled()
}

func (s *openShard) loadRecord(rows *rowCursor) error {
	record, err := DecodeRecord(rows.get([]byte{tagRecord}))
	if err != nil {
		return err
	}
	s.begun(record)
	return nil
}

// begun remembers an existing shard's record and timeline position as they were at the start of the transaction.
func (s *openShard) begun(record Record) {
	s.record, s.live = record, record.Blocks > 0
	s.place = record.place()
}

// place returns the position of a shard's own row in the timeline, or nil for a vacant shard: see Writer.Create.
func (r Record) place() *place {
	if r.Vacant {
		return nil
	}
	at := placeOf(r.Bounds, r.Blocks > 0)
	return &at
}

// has reports whether the shard contains the block.
func (s *openShard) has(id ulid.ULID) bool {
	return s.number(id) != nil
}

// number returns the block's encoded number, or nil if the shard does not contain the block.
func (s *openShard) number(id ulid.ULID) []byte {
	if s.writing.ids.Absent(id) {
		return nil
	}
	if known := s.numbers[id]; known != nil {
		return known
	}
	stored := s.bucket.Get(idKey(id))
	if stored != nil {
		if s.numbers == nil {
			s.numbers = map[ulid.ULID][]byte{}
		}
		s.numbers[id] = stored
	}
	return stored
}

func (s *openShard) add(id ulid.ULID, block *metastorev1.BlockMeta, entry uint64) error {
	bounds, objectBytes := Bounds{block.GetMinTime(), block.GetMaxTime()}, block.GetSize()
	tenants, anyHidden := s.boundsIn(block, id.Time())
	if s.record.Next%fanout == fanout-1 { // this block completes a postings node
		if err := s.loadTail(); err != nil {
			return err
		}
	}
	sets, err := s.translate(block)
	if err != nil {
		return err
	}
	stored, distinct, err := newEntry(id, block, sets)
	if err != nil {
		return err
	}
	if s.key.Segments() && !s.unlisted {
		s.unlisted = s.dictionary.terms(s.record).hasUnlisted(distinct, nil)
	}
	number := s.record.Next
	if err := s.bucket.Put(numberedKey(tagBlock, number), stored); err != nil {
		return err
	}
	if err := s.bucket.Put(idKey(id), binary.BigEndian.AppendUint32(nil, number)); err != nil {
		return err
	}
	s.writing.ids.Add(id)
	if err := s.post(number, child{bounds, distinct}); err != nil {
		return err
	}
	for _, t := range tenants {
		if err := s.widen(t.tenant, t.Bounds); err != nil {
			return err
		}
	}
	s.record.widen(bounds)
	s.record.Vacant = false
	s.record.Next++
	s.record.Blocks++
	s.record.ObjectBytes += objectBytes
	s.record.Revision = entry
	s.dirty = true
	switch {
	case !s.key.Segments():
		s.record.Settled = s.record.Next
	case anyHidden || s.record.Next%fanout == 0:
		// Write the tenants' bounds whenever a postings node is complete. If the block has hidden datasets, write them at once,
		// because the block's entry does not record which datasets are hidden.
		return s.settle()
	}
	return nil
}

// remove deletes a block and returns the size of its object. idRow is the value of the block's ID row.
func (s *openShard) remove(id ulid.ULID, idRow []byte, entry uint64) (uint64, error) {
	if len(idRow) != 4 {
		return 0, fmt.Errorf("%w %s: invalid block number in the ID row", errEntry, id)
	}
	number := binary.BigEndian.Uint32(idRow)
	if number >= s.record.Settled {
		if err := s.settle(); err != nil {
			return 0, err
		}
	}
	stored := s.bucket.Get(numberedKey(tagBlock, number))
	if stored == nil {
		return 0, fmt.Errorf("%w %s: the ID row refers to a missing block", errEntry, id)
	}
	_, b, err := readEntry(stored)
	if err != nil {
		return 0, err
	}
	var other metastorev1.BlockMeta
	if err := other.UnmarshalVT(b.other); err != nil {
		return 0, fmt.Errorf("%w %s: %w", errEntry, id, err)
	}
	if first := s.record.Next - uint32(len(s.writing.tail)); number >= first {
		s.writing.tail[number-first] = child{}
	}
	if err := s.bucket.Delete(numberedKey(tagBlock, number)); err != nil {
		return 0, err
	}
	if err := s.bucket.Delete(idKey(id)); err != nil {
		return 0, err
	}
	delete(s.numbers, id)
	s.record.Blocks--
	s.record.ObjectBytes -= other.GetSize()
	s.record.Revision = entry
	s.dirty = true
	return other.GetSize(), s.tidy(entry)
}

// flush writes the record, and updates the timeline rows of the shard and its tenants.
func (s *openShard) flush(tx *kv.Tx) error {
	if err := s.bucket.Put([]byte{tagRecord}, s.record.encode()); err != nil {
		return err
	}
	live := s.record.Blocks > 0
	to := s.record.place()
	if err := moveInTimeline(tx, s.key.Tenant, s.key, s.place, to); err != nil {
		return err
	}
	if live != s.live && s.place != nil {
		// The shard became empty or non-empty. The timeline keeps empty shards at a special level (dormant), so even the rows of
		// tenants whose bounds have not changed must move to or from that level.
		tenants, err := settledTenants(s.bucket) // tenants with unwritten bounds are in s.moved, and are handled below
		if err != nil {
			return err
		}
		for _, t := range tenants {
			if s.movedTenant(t.tenant) == nil {
				from, to := placeOf(t.Bounds, s.live), placeOf(t.Bounds, live)
				if err := moveInTimeline(tx, t.tenant, s.key, &from, &to); err != nil {
					return err
				}
			}
		}
	}
	for _, t := range s.moved {
		to := placeOf(t.Bounds, live)
		if err := moveInTimeline(tx, t.tenant, s.key, t.formerPlace(), &to); err != nil {
			return err
		}
		t.moved = false
	}
	s.place, s.live, s.moved, s.dirty = to, live, nil, false
	s.writing.record = s.record
	return nil
}

// leaveTimeline deletes the timeline rows of the shard and its tenants. It looks for each row where it was stored before this
// transaction changed the shard.
func (s *openShard) leaveTimeline(tx *kv.Tx) error {
	if s.place == nil {
		// The shard is vacant or was never flushed, so it has no rows. Still create the timeline bucket, as a flush would have done.
		_, err := tx.CreateBucketIfNotExists(timelineName(s.key.Keyspace))
		return err
	}
	if err := s.settle(); err != nil {
		return err
	}
	tenants, err := settledTenants(s.bucket)
	if err != nil {
		return err
	}
	for _, t := range tenants {
		at := placeOf(t.Bounds, s.live)
		from := &at
		if moved := s.movedTenant(t.tenant); moved != nil {
			from = moved.formerPlace()
		}
		if err := moveInTimeline(tx, t.tenant, s.key, from, nil); err != nil {
			return err
		}
	}
	return moveInTimeline(tx, s.key.Tenant, s.key, s.place, nil)
}
