package index

import (
	"hash/maphash"
	"math/bits"
	"slices"
)

// seriesNumbers maps a series to its number in a seriesList. It is an open-addressing hash table that stores only the numbers, at 5
// to 11 bytes per series. The size matters because a node's streams can have millions of series, and a new block may refer to any
// of them. A Go map keyed by the encoded series takes ten times the memory. See TestLabelSetsOfStreamsStayInMemory.
type seriesNumbers struct {
	// Each slot holds a series number plus one, or 0 if it is empty. The number of slots is a power of two, and the table is at
	// most three quarters full. A slot's unused upper bits hold part of the series' hash. So a probe rarely has to read a series
	// that does not match, which would cause a CPU cache miss.
	slots []uint32
}

// seriesSeed is random per process, so that clients cannot craft colliding label sets. Replicas stay deterministic, because
// nothing iterates over the slots.
var seriesSeed = maphash.MakeSeed()

func (s series) hash() uint64 {
	// Hash three labels at a time, because most label sets have at most three.
	type piece struct {
		before uint64
		refs   [6]int32
	}
	h, rest := uint64(s.tenant), s.set
	for {
		p := piece{before: h}
		rest = rest[copy(p.refs[:], rest):]
		h = maphash.Comparable(seriesSeed, p)
		if len(rest) == 0 {
			return h
		}
	}
}

// newSeriesNumbers builds the table for a list, with spare room for the given number of further series.
func newSeriesNumbers(list *seriesList, more int) *seriesNumbers {
	n := &seriesNumbers{slots: make([]uint32, 1<<bits.Len(uint(list.len()+more)*4/3+1))}
	for number := range int32(list.len()) {
		n.put(list, number)
	}
	return n
}

// slot returns the slot that holds or would hold the series, and the hash bits to store in the slot's upper part.
func (n *seriesNumbers) slot(list *seriesList, s series) (slot *uint32, tag uint32) {
	hash, mask := s.hash(), uint32(len(n.slots)-1)
	tag = uint32(hash>>32) &^ mask
	for at := uint32(hash) & mask; ; at = (at + 1) & mask {
		slot = &n.slots[at]
		number := int32(*slot&mask) - 1
		if *slot == 0 || *slot&^mask == tag && list.tenant(number) == s.tenant && slices.Equal(list.set(number), s.set) {
			return slot, tag
		}
	}
}

func (n *seriesNumbers) put(list *seriesList, number int32) {
	slot, tag := n.slot(list, list.at(number))
	*slot = tag | uint32(number+1)
}

// seriesNumbers.of returns the number of a series, or the constant absent if the series is not in the list.
func (n *seriesNumbers) of(list *seriesList, s series) int32 {
	slot, tag := n.slot(list, s)
	return int32(*slot&^tag) - 1
}

// added inserts a series that was just appended to the list, and grows the table if needed.
func (n *seriesNumbers) added(list *seriesList, number int32) {
	if 4*list.len() > 3*len(n.slots) {
		*n = *newSeriesNumbers(list, 0)
	}
	n.put(list, number)
}

// bytes returns the table's memory size, which is 0 for a nil table.
func (n *seriesNumbers) bytes() int {
	if n == nil {
		return 0
	}
	return 4 * len(n.slots)
}
