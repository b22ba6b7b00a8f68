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

// search finds the blocks of a shard that hold wanted series at a time. If it
// shrinks, the caller may take series out of wanted while it runs; it ends when
// none is left.
type search struct {
	shard  *shardView
	time   Bounds
	wanted *seriesSet
	// Whether found takes series out of wanted.
	shrinks bool
	cost    *nodev1.QueryCost

	ctx     context.Context
	found   func(head) error
	nodes   *rowCursor
	level   [postingsLevels]node
	entries entryCursor
}

// run calls found for each block, in no particular order, until the context
// ends.
func (s *search) run(ctx context.Context, found func(head) error) error {
	s.ctx, s.found = ctx, found
	s.nodes = newRowCursor(s.shard.bucket)
	s.entries = entryCursor{cursor: s.shard.bucket.LendingCursor()}
	defer s.nodes.cursor.Release()
	defer s.entries.cursor.Release()
	begin := s.shard.frontier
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
	return nil
}

// span is the number of blocks below a node.
func span(level int) uint32 { return 1 << (6 * (level + 1)) }

// node visits what a node of the postings leads to.
func (s *search) node(level int, number uint32) error {
	if s.wanted.count == 0 {
		return nil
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
	if err := n.readMasks(s.shard.bucket, level, number); err != nil {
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
		// What was found meanwhile is not wanted any more.
		if children &^= 1 << bit; s.shrinks {
			children &= n.mask(s.wanted)
		}
	}
	return nil
}

// candidate tests a block that the postings or the frontier name. It may be gone.
func (s *search) candidate(number uint32) error {
	at, stored := s.entries.seek(number)
	if stored == nil || at != number {
		return nil
	}
	return s.test(stored)
}

func (s *search) test(stored []byte) error {
	if s.cost.BlocksTested++; s.cost.BlocksTested%contextInterval == 0 {
		if err := turn.Await(s.ctx); err != nil {
			return err
		}
	}
	h, err := readHead(stored)
	if err != nil {
		return err
	}
	if !h.overlaps(s.time) {
		return nil
	}
	s.cost.BlocksDecoded++
	return s.found(h)
}

// entryCursor goes through a shard's entries, steps over short gaps and seeks
// over long ones.
type entryCursor struct {
	cursor *kv.Cursor
	placed bool
	number uint32
	stored []byte
}

// stepsPerSeek is the number of steps that cost as much as a seek.
const stepsPerSeek = 4

// seek returns the entry with the number, or the next one there is; nil at the
// end. Numbers must ascend.
func (c *entryCursor) seek(number uint32) (uint32, []byte) {
	for step := 0; c.placed && c.stored != nil && c.number < number && step < stepsPerSeek; step++ {
		c.next()
	}
	if !c.placed || c.stored != nil && c.number < number {
		c.placed = true
		c.take(c.cursor.Seek(numberedKey(tagBlock, number)))
	}
	return c.number, c.stored
}

func (c *entryCursor) next() (uint32, []byte) {
	c.take(c.cursor.Next())
	return c.number, c.stored
}

func (c *entryCursor) take(key, value []byte) {
	c.number, c.stored = 0, nil
	if len(key) == 5 && key[0] == tagBlock {
		c.number, c.stored = binary.BigEndian.Uint32(key[1:]), value
	}
}

// frontier is where a query of a shard begins: at the nodes of the postings that are
// below no complete node, and at the blocks behind them. Most queries of a short time
// need to read nothing else of most shards, so it is kept with the shard's dictionary.
//
// It does not change. Within one beginning of a shard, nodes do not change either, and
// blocks may only go: a query looks for those that it finds here. But where one had
// gone already, a query of an older state must look for itself.
type frontier struct {
	// Blocks below are covered; those of the tail from first on.
	first, next uint32
	roots       []root
	// What a node would say of each block; nothing for one that had gone.
	tail []child
	// Revision of the shard in which gaps of the tail were found, 0 if there are none.
	gaps uint64
}

// root is a node without a complete parent; nothing if no block below has series.
type root struct {
	level  int
	number uint32
	Bounds
}

// covers tells whether a query of a state can use what was found in another.
func (f *frontier) covers(record Record) bool {
	return f != nil && f.first == firstOfTail(record) && f.next >= record.Next && f.gaps <= record.Revision
}

// firstOfTail is the number of the first block that is below no complete node.
func firstOfTail(record Record) uint32 { return record.Next / fanout * fanout }

// cost is about what it takes in memory.
func (f *frontier) cost() int {
	if f == nil {
		return 0
	}
	cost := 120 + 32*cap(f.roots)
	for i := range f.tail {
		cost += 40 + 4*cap(f.tail[i].series)
	}
	return cost
}

// readFrontier returns the shard's, whose terms must be known, and how many bytes were
// read for it.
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
		kept.CompareAndSwap(known, f) // another one is as good
	}
	return f, read + more, err
}

// readRoots finds the roots, of which some may be known.
func (s *shardView) readRoots(f, known *frontier) (read int, err error) {
	rows := newRowCursor(s.bucket)
	defer rows.cursor.Release()
	for level, done := postingsLevels-1, uint32(0); level >= 0; level-- {
		for size := span(level); f.next-done >= size; done += size {
			at := root{level: level, number: done / size, Bounds: nothing}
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

// find returns the place of a root, -1 if it is none.
func (f *frontier) find(level int, number uint32) int {
	if f == nil {
		return -1
	}
	return slices.IndexFunc(f.roots, func(r root) bool { return r.level == level && r.number == number })
}

// readTail reads the blocks that the tail lacks.
func (s *shardView) readTail(f *frontier) (read int, err error) {
	from := f.first + uint32(len(f.tail))
	if from == f.next {
		return 0, nil
	}
	f.tail = append(f.tail, make([]child, f.next-from)...)
	found := uint32(0)
	cursor := s.bucket.LendingCursor()
	defer cursor.Release()
	for k, v := cursor.Seek(numberedKey(tagBlock, from)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		if len(k) != 5 || binary.BigEndian.Uint32(k[1:]) >= f.next {
			return read, fmt.Errorf("%w: row %x, the next block is %d", errRecord, k, f.next)
		}
		h, err := readHead(v)
		if err != nil {
			return read, err
		}
		series, err := h.list()
		if err != nil {
			return read, err
		}
		f.tail[binary.BigEndian.Uint32(k[1:])-f.first] = child{h.Bounds, slices.Clip(series)}
		read += entryFixed + len(h.series)
		found++
	}
	if found < f.next-from {
		f.gaps = s.record.Revision
	}
	return read, nil
}

// foundBlocks collects the blocks of an answer, shard by shard. Answers have tens
// of thousands: what they consist of is made for a shard at once, not for each
// block.
type foundBlocks struct {
	// Of the shard under way.
	shard []foundBlock
	bytes arena
	// Block under way.
	scratch []byte
	ids     []byte
}

type foundBlock struct {
	id       ulid.ULID
	transfer uint64
	encoded  []byte
}

// add takes a block of the shard under way. It keeps no reference to encoded.
func (f *foundBlocks) add(id ulid.ULID, transfer uint64, encoded []byte) {
	f.shard = append(f.shard, foundBlock{id, transfer, f.bytes.keep(encoded)})
}

// finish appends the shard's blocks to an answer, in the order of their ids.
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

// arena keeps copies of many short slices in few long ones. A long one lives as
// long as one of the copies in it does.
type arena struct{ last []byte }

// Lengths of the long slices: each is twice as long as the one before.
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
