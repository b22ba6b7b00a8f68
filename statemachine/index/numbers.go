package index

import (
	"hash/maphash"
	"math/bits"
	"slices"
)

// seriesNumbers finds the numbers of a list's series: a hash table with open addressing that
// holds nothing but the numbers. The streams of a node have up to millions of series, all of which
// each add may name. A map by their encoding takes ten times the memory.
type seriesNumbers struct {
	// A slot holds a series' number plus one, or 0 for none. The length is a power of two, and the table is at most three
	// quarters full. The upper bits, which no number needs, hold a part of the series' hash. So a probe seldom reads
	// another series, which would miss the CPU's cache.
	slots []uint32
}

// seriesSeed differs from process to process, as those of Go's maps do, so that clients cannot choose label sets
// that share a slot. No number depends on it: the slots are never listed.
var seriesSeed = maphash.MakeSeed()

func (s series) hash() uint64 {
	// Three labels at a time: most sets have no more.
	type piece struct {
		before uint64
		refs   [6]int32
	}
	h, rest := uint64(s.tenant), s.set
	for {
		p := piece{before: h}
		rest = rest[copy(p.refs[:], rest):]
		if h = maphash.Comparable(seriesSeed, p); len(rest) == 0 {
			return h
		}
	}
}

// newSeriesNumbers returns those of a list, with room for so many more.
func newSeriesNumbers(list *seriesList, more int) *seriesNumbers {
	n := &seriesNumbers{slots: make([]uint32, 1<<bits.Len(uint(list.len()+more)*4/3+1))}
	for number := range int32(list.len()) {
		n.put(list, number)
	}
	return n
}

// slot returns where a series' number is or would be, and the upper bits of that slot.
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

// of returns the number of a series, absent if the list does not have it.
func (n *seriesNumbers) of(list *seriesList, s series) int32 {
	slot, tag := n.slot(list, s)
	return int32(*slot&^tag) - 1
}

// added takes note of a series that was added to the list.
func (n *seriesNumbers) added(list *seriesList, number int32) {
	if 4*list.len() > 3*len(n.slots) {
		*n = *newSeriesNumbers(list, 0)
	}
	n.put(list, number)
}

// bytes is what the numbers take in memory; nil takes none.
func (n *seriesNumbers) bytes() int {
	if n == nil {
		return 0
	}
	return 4 * len(n.slots)
}
