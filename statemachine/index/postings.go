package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"

	"github.com/skerrydb/skerry/storage/kv"
)

// Postings map series to blocks. They form a tree: a node of level 0 covers 64 blocks with consecutive numbers, and a node of
// level n covers 64 nodes of level n-1. For each series under it, a node has a 64-bit mask of the children that contain the
// series. So the tree is a sparse bitmap for each series.
//
// A node has two rows. The first holds each child's bounds and the set of series (about 600 bytes), and most queries need no
// more. The second holds the masks, in the order of the series in that set.
//
//	min time (8) | max time (8) | children with series (8)
//	for each such child: its min time, relative to the node's; its max time, relative to its own min time
//	for each run of 64 series numbers that is in use: its distance from the previous run in use, and a bitmap (8)
//
//	for each series its mask (8)
//
// A node is written once, when its last child is complete. The newest blocks, fewer than 64, have no node yet and are tested
// one by one (see frontier). A node may refer to removed blocks until the shard is renumbered.
const (
	fanout = 64
	// Five levels are enough, because a node of a sixth level would cover more than 2^32 blocks.
	postingsLevels = 5
)

var errPostings = errors.New("index: malformed postings")

// seriesSet is a set of series numbers.
type seriesSet struct {
	bits  []uint64
	count int
}

func newSeriesSet(capacity int) *seriesSet {
	return &seriesSet{bits: make([]uint64, (capacity+63)/64)}
}

func (s *seriesSet) has(number uint64) bool {
	return number/64 < uint64(len(s.bits)) && s.bits[number/64]&(1<<(number%64)) != 0
}

func (s *seriesSet) add(number int32) {
	if !s.has(uint64(number)) {
		s.bits[number/64] |= 1 << (number % 64)
		s.count++
	}
}

func (s *seriesSet) remove(number int32) {
	if s.has(uint64(number)) {
		s.bits[number/64] &^= 1 << (number % 64)
		s.count--
	}
}

// word returns the bits for the 64 series numbers that start at 64*number.
func (s *seriesSet) word(number uint64) uint64 {
	if number >= uint64(len(s.bits)) {
		return 0
	}
	return s.bits[number]
}

// hasAny reports whether any of the numbers is in the set.
func (s *seriesSet) hasAny(numbers []int32) bool {
	for _, number := range numbers {
		if s.has(uint64(number)) {
			return true
		}
	}
	return false
}

// each calls fn for each number in the set, in ascending order.
func (s *seriesSet) each(fn func(number int32)) {
	for word, set := range s.bits {
		for ; set != 0; set &= set - 1 {
			fn(int32(word*64 + bits.TrailingZeros64(set)))
		}
	}
}

// child summarizes a block or a lower node for its parent node.
type child struct {
	Bounds
	series []int32 // ascending
}

// encodeNode encodes the two rows of a node with up to 64 children, and returns the node's summary for its parent.
func encodeNode(children []child) (row, masks []byte, all child) {
	all = child{Bounds: emptyBounds}
	present := uint64(0)
	for i, c := range children {
		if len(c.series) > 0 { // skip children without series, which no query can match
			all.widen(c.Bounds)
			present |= 1 << i
		}
	}
	row = all.append(make([]byte, 0, 1024))
	row = binary.LittleEndian.AppendUint64(row, present)
	for left := present; left != 0; left &= left - 1 {
		c := children[bits.TrailingZeros64(left)]
		row = binary.AppendUvarint(row, uint64(c.Min-all.Min))
		row = binary.AppendVarint(row, c.Max-c.Min)
	}

	words := map[int32]*word{}
	eachWord(children, words, func(w *word, number int32, _ int) { w.set |= 1 << (number % 64) })
	count, previous := 0, int32(0)
	for _, at := range slices.Sorted(maps.Keys(words)) {
		w := words[at]
		w.first = count
		count += bits.OnesCount64(w.set)
		row = appendNumber(row, at-previous)
		row = binary.LittleEndian.AppendUint64(row, w.set)
		previous = at
	}
	masks = make([]byte, 8*count)
	all.series = make([]int32, count)
	eachWord(children, words, func(w *word, number int32, i int) {
		place := w.place(number)
		masks[8*place+i/8] |= 1 << (i % 8)
		all.series[place] = number
	})
	return row, masks, all
}

// word is a bitmap for 64 consecutive series numbers. A node stores one mask per series, in a list. The field first is the position
// in that list of the lowest series in this bitmap.
type word struct {
	set   uint64
	first int
}

func (w *word) place(number int32) int {
	return w.first + bits.OnesCount64(w.set&(1<<(number%64)-1))
}

// eachWord calls fn for each series of each child, with the word that covers the series. Consecutive series usually share a
// word, which saves map lookups.
func eachWord(children []child, words map[int32]*word, fn func(w *word, number int32, child int)) {
	for i, c := range children {
		var w *word
		at := int32(-1)
		for _, number := range c.series {
			if number/64 != at {
				at = number / 64
				w = words[at]
				if w == nil {
					w = &word{}
					words[at] = w
				}
			}
			fn(w, number, i)
		}
	}
}

// posting is one series in a postings node. Its field place is the position of the series in the node's list of masks. Its field
// mask is filled in by readMasks.
type posting struct {
	number int32
	place  int
	mask   uint64
}

// node is the decoded first row of a postings node. It is reused, so its contents are valid only until the next read.
type node struct {
	Bounds
	// children is the mask of the children that overlap the query's time range.
	children uint64
	// found lists the wanted series that occur in the node, in ascending order.
	found []posting
	// count is the total number of series in the node.
	count int
}

// read decodes a node's first row. It keeps only the children that overlap the given time range, and only the wanted series.
func (n *node) read(row []byte, time Bounds, wanted *seriesSet) error {
	n.found, n.children, n.count = n.found[:0], 0, 0
	r := reader{rest: row}
	head := r.take(boundsSize + 8)
	if r.failed {
		return errPostings
	}
	var err error
	if n.Bounds, err = decodeBounds(head[:boundsSize]); err != nil {
		return err
	}
	if !n.overlaps(time) {
		return nil
	}
	for left := binary.LittleEndian.Uint64(head[boundsSize:]); left != 0; left &= left - 1 {
		var c Bounds
		c.Min = n.Min + int64(r.uvarint())
		c.Max = c.Min + r.varint()
		if c.overlaps(time) {
			n.children |= left & -left
		}
	}
	if n.children == 0 {
		return r.malformed()
	}
	for at := uint64(0); len(r.rest) > 0; {
		at += uint64(r.number())
		raw := r.take(8)
		if r.failed || at > maxWord {
			return errPostings
		}
		w := word{binary.LittleEndian.Uint64(raw), n.count}
		for both := w.set & wanted.word(at); both != 0; both &= both - 1 {
			number := int32(at*64) + int32(bits.TrailingZeros64(both))
			n.found = append(n.found, posting{number: number, place: w.place(number)})
		}
		n.count += bits.OnesCount64(w.set)
	}
	return r.malformed()
}

// maxWord is the largest valid word index in a set of series numbers.
const maxWord = 1<<31/64 - 1

func (r *reader) malformed() error {
	if r.failed {
		return errPostings
	}
	return nil
}

// readMasks reads the masks of the series in n.found, and clears the bits of children outside the query's time range.
func (n *node) readMasks(shard *kv.Bucket, level int, number uint32) error {
	var err error = errPostings
	shard.Peek(postingsKey(tagMasks, level, number), func(masks []byte) {
		err = n.takeMasks(masks)
	})
	return err
}

func (n *node) takeMasks(masks []byte) error {
	if len(masks) != 8*n.count {
		return errPostings
	}
	for i := range n.found {
		p := &n.found[i]
		p.mask = binary.LittleEndian.Uint64(masks[8*p.place:]) & n.children
	}
	return nil
}

// mask returns a bit mask of the node's children that contain at least one of the wanted series.
func (n *node) mask(wanted *seriesSet) uint64 {
	all := uint64(0)
	for _, p := range n.found {
		if wanted.has(uint64(p.number)) {
			all |= p.mask
		}
	}
	return all
}

// boundsOfNode returns the bounds in a node's first row.
func boundsOfNode(row []byte) (Bounds, error) {
	if len(row) < boundsSize+8 {
		return Bounds{}, errPostings
	}
	return decodeBounds(row[:boundsSize])
}

// readAll returns a node's bounds and all its series.
func readAll(row []byte) (child, error) {
	var c child
	r := reader{rest: row}
	head := r.take(boundsSize + 8)
	if r.failed {
		return c, errPostings
	}
	var err error
	if c.Bounds, err = decodeBounds(head[:boundsSize]); err != nil {
		return c, err
	}
	for range bits.OnesCount64(binary.LittleEndian.Uint64(head[boundsSize:])) {
		r.uvarint()
		r.varint()
	}
	for at := uint64(0); len(r.rest) > 0; {
		at += uint64(r.number())
		raw := r.take(8)
		if r.failed || at > maxWord {
			return c, errPostings
		}
		for set := binary.LittleEndian.Uint64(raw); set != 0; set &= set - 1 {
			c.series = append(c.series, int32(at*64)+int32(bits.TrailingZeros64(set)))
		}
	}
	return c, r.malformed()
}

// childOf reads a stored node and returns its summary for the parent. A node without a row gives an empty summary.
func childOf(shard *kv.Bucket, level int, number uint32) (child, error) {
	row := shard.Get(postingsKey(tagPostings, level, number))
	if row == nil {
		return child{Bounds: emptyBounds}, nil
	}
	return readAll(row)
}

// post adds a block to the tail, which is the list of the newest blocks that no postings node covers yet. When the tail reaches 64
// blocks, post writes new nodes. The caller must call loadTail before it adds the 64th block.
func (s *openShard) post(number uint32, c child) error {
	if s.writing.tail == nil {
		return nil
	}
	s.writing.tail = append(s.writing.tail, c)
	if len(s.writing.tail) < fanout {
		return nil
	}
	children, node := s.writing.tail, number/fanout
	s.writing.tail = []child{}
	for level := 0; level < postingsLevels; level++ {
		row, masks, all := encodeNode(children)
		if len(all.series) > 0 {
			if err := s.bucket.Put(postingsKey(tagPostings, level, node), row); err != nil {
				return err
			}
			if err := s.bucket.Put(postingsKey(tagMasks, level, node), masks); err != nil {
				return err
			}
		}
		if node%fanout != fanout-1 {
			return nil
		}
		children = make([]child, fanout)
		first := node - (fanout - 1)
		for i := range children {
			var err error
			if children[i], err = childOf(s.bucket, level, first+uint32(i)); err != nil {
				return err
			}
		}
		node /= fanout
	}
	return nil
}

// loadTail reads the blocks that no postings node covers yet, unless they are already in memory.
func (s *openShard) loadTail() error {
	if s.writing.tail != nil {
		return nil
	}
	first := s.record.Next / fanout * fanout
	tail := make([]child, s.record.Next-first)
	cursor := s.bucket.Cursor()
	for k, v := cursor.Seek(numberedKey(tagBlock, first)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		h, err := readHead(v)
		if err != nil {
			return err
		}
		if len(k) != 5 || binary.BigEndian.Uint32(k[1:]) >= s.record.Next {
			return fmt.Errorf("%w: unexpected block row %x; the record's next block number is %d", errRecord, k, s.record.Next)
		}
		series, err := h.list()
		if err != nil {
			return err
		}
		tail[binary.BigEndian.Uint32(k[1:])-first] = child{h.Bounds, series}
	}
	s.writing.tail = tail
	return nil
}
