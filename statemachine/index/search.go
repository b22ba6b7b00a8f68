package index

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"

	"github.com/oklog/ulid/v2"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
	"github.com/skerrydb/skerry/storage/kv"
)

// search finds the blocks of a shard that contain wanted series in a time range. It ends early if no wanted series is left.
type search struct {
	shard  *shardView
	time   Bounds
	wanted *seriesSet
	// shrinks is true if the search's callback removes series from the wanted set while the search runs.
	shrinks bool
	cost    *nodev1.QueryCost

	ctx     context.Context
	found   func(head) error
	nodes   *rowCursor
	level   [postingsLevels]node
	entries entryCursor
	// The shard has no blocks with numbers below s.first. s.missed is true if the search has looked for a later block, and found it removed.
	first  uint32
	missed bool
}

// run calls the given function for each matching block, in no particular order. It stops if the context ends.
func (s *search) run(ctx context.Context, found func(head) error) error {
	s.ctx, s.found = ctx, found
	defer s.release()
	if s.shard.hasFewBlocks() {
		return s.all()
	}
	begin, read, err := s.shard.readFrontier()
	if err != nil {
		return err
	}
	if read > 0 {
		s.cost.BytesLoaded += uint64(read)
		s.shard.cache.grown(shardName(s.shard.key), s.shard.dictionary)
	}
	s.first, s.missed = s.shard.knownRemoved(), false
	for _, root := range begin.roots {
		if !root.overlaps(s.time) {
			continue
		}
		if err := s.node(root.level, root.number); err != nil {
			return err
		}
	}
	for i, block := range begin.tail[:s.shard.record.Next-begin.first] {
		if s.wanted.count == 0 {
			break
		}
		if !block.overlaps(s.time) || !s.wanted.hasAny(block.series) {
			continue
		}
		if err := s.candidate(begin.first + uint32(i)); err != nil {
			return err
		}
	}
	if s.missed {
		s.shard.findRemoved()
	}
	return nil
}

// A tenant's shard of up to fewBlocks blocks gets no frontier. That would cost as much to read as the blocks, and a third of the
// shard's memory in the cache.
const fewBlocks = 8

func (s *shardView) hasFewBlocks() bool { return !s.key.Segments() && s.record.Next <= fewBlocks }

// all tests each block of the shard.
func (s *search) all() error {
	for number := uint32(0); number < s.shard.record.Next && s.wanted.count > 0; number++ {
		if err := s.candidate(number); err != nil {
			return err
		}
	}
	return nil
}

// release frees the search's cursors. They are opened on first use, because a short query needs only the cached frontier of most shards.
func (s *search) release() {
	if s.nodes != nil {
		s.nodes.cursor.Release()
	}
	if s.entries.cursor != nil {
		s.entries.cursor.Release()
	}
}

// span returns the number of blocks that a node of the given level covers.
func span(level int) uint32 { return 1 << (6 * (level + 1)) }

// node searches the subtree under one postings node.
func (s *search) node(level int, number uint32) error {
	if s.wanted.count == 0 || number < s.first/span(level) {
		return nil
	}
	if s.nodes == nil {
		s.nodes = newRowCursor(s.shard.rows())
	}
	row := s.nodes.get(postingsKey(tagPostings, level, number))
	if row == nil {
		return nil
	}
	n := &s.level[level]
	if err := n.read(row, s.time, s.wanted); err != nil {
		return err
	}
	if len(n.found) == 0 {
		return nil
	}
	if err := n.readMasks(s.shard.rows(), level, number); err != nil {
		return err
	}
	var err error
	for children := n.mask(s.wanted); children != 0; {
		bit := bits.TrailingZeros64(children)
		below := number*fanout + uint32(bit)
		if level > 0 {
			err = s.node(level-1, below)
		} else {
			err = s.candidate(below)
		}
		if err != nil {
			return err
		}
		// Skip the children that hold only series which are no longer wanted.
		children &^= 1 << bit
		if s.shrinks {
			children &= n.mask(s.wanted)
		}
	}
	return nil
}

// candidate tests a block that the postings or the frontier refer to. The block may have been removed since.
func (s *search) candidate(number uint32) error {
	if number < s.first {
		return nil
	}
	if s.entries.cursor == nil {
		s.entries.cursor = s.shard.rows().LendingCursor()
	}
	at, stored := s.entries.seek(number)
	if stored == nil || at != number {
		s.missed = true
		return nil
	}
	return s.test(stored)
}

func (s *search) test(stored []byte) error {
	s.cost.BlocksTested++
	if s.cost.BlocksTested%contextInterval == 0 {
		if err := turn.Await(s.ctx); err != nil {
			return err
		}
	}
	h, err := readHead(stored)
	if err != nil {
		return err
	}
	if !h.overlaps(s.time) || s.shard.hasFewBlocks() && !h.hasAny(s.wanted) {
		return nil
	}
	s.cost.BlocksDecoded++
	return s.found(h)
}

// entryCursor iterates over a shard's entries. It steps over short gaps and seeks over long ones.
type entryCursor struct {
	cursor *kv.Cursor
	placed bool
	number uint32
	stored []byte
}

// stepsPerSeek is the number of steps that cost as much as a seek.
const stepsPerSeek = 4

// seek returns the first entry at or after the given number, or nil at the end. Successive calls must use ascending numbers.
func (c *entryCursor) seek(number uint32) (uint32, []byte) {
	for step := 0; c.placed && c.stored != nil && c.number < number && step < stepsPerSeek; step++ {
		c.take(c.cursor.Next())
	}
	if !c.placed || c.stored != nil && c.number < number {
		c.placed = true
		c.take(c.cursor.Seek(numberedKey(tagBlock, number)))
	}
	return c.number, c.stored
}

func (c *entryCursor) take(key, value []byte) {
	c.number, c.stored = 0, nil
	if len(key) == 5 && key[0] == tagBlock {
		c.number, c.stored = binary.BigEndian.Uint32(key[1:]), value
	}
}

// frontier is the starting point of a search in a shard: the postings nodes that have no parent yet, and the newest blocks,
// which have no node yet. It is cached with the shard's dictionary, because most short-range queries need nothing else from
// most shards.
//
// A frontier is immutable. It stays valid within a generation of the shard, because nodes never change and a query checks that
// each listed block still exists. But a frontier that omits a removed block cannot serve a snapshot from before the removal.
type frontier struct {
	// The frontier covers the blocks with numbers below f.next. The blocks from number f.first on have no postings node yet, and
	// are listed in f.tail.
	first, next uint32
	roots       []root
	// tail summarizes each block that has no node yet. The summary of a removed block is empty.
	tail []child
	// If some blocks of the tail were already removed when it was read, gaps is the shard's revision at that moment. Otherwise gaps
	// is 0.
	gaps uint64
}

// root is a postings node that has no parent yet. Its bounds are empty if none of its blocks has series.
type root struct {
	level  int
	number uint32
	Bounds
}

// covers reports whether the frontier is valid for the snapshot that has the given record.
func (f *frontier) covers(record Record) bool {
	return f != nil && f.first == firstOfTail(record) && f.next >= record.Next && f.gaps <= record.Revision
}

// firstOfTail returns the number of the first block that no postings node covers.
func firstOfTail(record Record) uint32 { return record.Next / fanout * fanout }

// cost estimates the frontier's memory in bytes.
func (f *frontier) cost() int {
	if f == nil {
		return 0
	}
	cost := 64 + 32*cap(f.roots) + 40*cap(f.tail)
	for i, block := range f.tail {
		if i == 0 || !sameSlice(block.series, f.tail[i-1].series) {
			cost += 4 * cap(block.series)
		}
	}
	return cost
}

// readFrontier returns the shard's frontier and the number of bytes read from the store. s.terms must be loaded.
func (s *shardView) readFrontier() (f *frontier, read int, err error) {
	kept := &s.terms.dictionary.frontier
	known := kept.Load()
	if known.covers(s.record) {
		return known, 0, nil
	}
	older := known != nil && (known.first > firstOfTail(s.record) || known.gaps > s.record.Revision)
	f = &frontier{first: firstOfTail(s.record), next: s.record.Next}
	if known != nil && !older && known.first == f.first {
		f.roots, f.tail, f.gaps = known.roots, slices.Clip(known.tail), known.gaps
	} else if read, err = s.readRoots(f, known); err != nil {
		return nil, read, err
	}
	more, err := s.readTail(f)
	if err == nil && !older {
		kept.CompareAndSwap(known, f) // if a concurrent query stored its frontier first, keep that one
	}
	return f, read + more, err
}

// readRoots fills in f.roots. It reuses the roots of the previously cached frontier, which is the second argument.
func (s *shardView) readRoots(f, known *frontier) (read int, err error) {
	rows := newRowCursor(s.rows())
	defer rows.cursor.Release()
	for level, done := postingsLevels-1, uint32(0); level >= 0; level-- {
		for size := span(level); f.next-done >= size; done += size {
			at := root{level: level, number: done / size, Bounds: emptyBounds}
			if i := known.find(at.level, at.number); i >= 0 {
				f.roots = append(f.roots, known.roots[i])
				continue
			}
			if row := rows.get(postingsKey(tagPostings, level, at.number)); row != nil {
				if at.Bounds, err = boundsOfNode(row); err != nil {
					return read, err
				}
				read += boundsSize
			}
			f.roots = append(f.roots, at)
		}
	}
	return read, nil
}

// find returns the index of a node in f.roots, or -1.
func (f *frontier) find(level int, number uint32) int {
	if f == nil {
		return -1
	}
	return slices.IndexFunc(f.roots, func(r root) bool { return r.level == level && r.number == number })
}

// readTail extends the frontier's tail with the blocks that it does not cover yet.
func (s *shardView) readTail(f *frontier) (read int, err error) {
	from := f.first + uint32(len(f.tail))
	if from == f.next {
		return 0, nil
	}
	f.tail = append(f.tail, make([]child, f.next-from)...)
	found := uint32(0)
	cursor := s.rows().LendingCursor()
	defer cursor.Release()
	for k, v := cursor.Seek(numberedKey(tagBlock, from)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		if len(k) != 5 || binary.BigEndian.Uint32(k[1:]) >= f.next {
			return read, fmt.Errorf("%w: unexpected block row %x; the record's next block number is %d", errRecord, k, f.next)
		}
		h, err := readHead(v)
		if err != nil {
			return read, err
		}
		series, err := h.list()
		if err != nil {
			return read, err
		}
		i := binary.BigEndian.Uint32(k[1:]) - f.first
		if i > 0 && slices.Equal(series, f.tail[i-1].series) { // A tenant's blocks mostly have the same series.
			series = f.tail[i-1].series
		}
		f.tail[i] = child{h.Bounds, slices.Clip(series)}
		read += entryFixed + len(h.series)
		found++
	}
	if found < f.next-from {
		f.gaps = s.record.Revision
	}
	return read, nil
}

// foundBlocks collects the blocks of a response, shard by shard. A response can have tens of thousands of blocks, so memory is
// allocated per shard and not per block.
type foundBlocks struct {
	// shard holds the blocks found in the current shard.
	shard []foundBlock
	bytes arena
	// scratch is the buffer in which the current block is encoded.
	scratch []byte
	ids     []byte
}

type foundBlock struct {
	id       ulid.ULID
	transfer uint64
	encoded  []byte
}

// add records a block of the current shard. It copies the block's encoded bytes.
func (f *foundBlocks) add(id ulid.ULID, transfer uint64, encoded []byte) {
	f.shard = append(f.shard, foundBlock{id, transfer, f.bytes.keep(encoded)})
}

// finish appends the current shard's blocks to the response, sorted by ID.
func (f *foundBlocks) finish(key ShardKey, answer []*nodev1.EncodedBlock) []*nodev1.EncodedBlock {
	slices.SortFunc(f.shard, func(a, b foundBlock) int { return bytes.Compare(a.id[:], b.id[:]) })
	f.ids = f.ids[:0]
	for i := range f.shard {
		f.ids = appendID(f.ids, f.shard[i].id)
	}
	ids, blocks := string(f.ids), make([]nodev1.EncodedBlock, len(f.shard))
	answer = slices.Grow(answer, len(blocks))
	for i := range blocks {
		b := &blocks[i]
		b.Tenant, b.Shard, b.Id = key.Tenant, key.Shard, ids[i*ulid.EncodedSize:(i+1)*ulid.EncodedSize]
		b.Block, b.Transfer = f.shard[i].encoded, f.shard[i].transfer
		answer = append(answer, b)
	}
	clear(f.shard)
	f.shard = f.shard[:0]
	return answer
}

// arena packs copies of many small slices into a few large buffers. A buffer stays in memory while any copy in it is in use.
type arena struct{ last []byte }

// The arena's buffers double in size from arenaFirst up to arenaMost.
const (
	arenaFirst = 1 << 10
	arenaMost  = 64 << 10
)

func (a *arena) keep(b []byte) []byte {
	if len(b) > cap(a.last)-len(a.last) {
		length := max(arenaFirst, min(2*cap(a.last), arenaMost))
		a.last = make([]byte, 0, max(length, len(b)))
	}
	begin := len(a.last)
	a.last = append(a.last, b...)
	return a.last[begin:len(a.last):len(a.last)]
}
