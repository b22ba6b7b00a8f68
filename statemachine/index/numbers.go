package index

import (
	"hash/maphash"
	"math/bits"
	"runtime"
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
func (n *seriesNumbers) slot(list *seriesList, s series, hash uint64) (slot *uint32, tag uint32) {
	mask := uint32(len(n.slots) - 1)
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
	s := list.at(number)
	slot, tag := n.slot(list, s, s.hash())
	*slot = tag | uint32(number+1)
}

// find returns the number of a series with the given hash, or the constant absent if the series is not in the list.
func (n *seriesNumbers) find(list *seriesList, s series, hash uint64) int32 {
	slot, tag := n.slot(list, s, hash)
	return int32(*slot&^tag) - 1
}

// prefetch loads the memory that lookups of the given hashes will read into the CPU cache. A lookup reads the slot, the series'
// offset and the series, and each read waits for the one before. Here each of these steps runs for many hashes in a row, so that
// the CPU waits for their cache misses at the same time.
func (n *seriesNumbers) prefetch(list *seriesList, hashes []uint64) {
	mask := uint32(len(n.slots) - 1)
	var places [64]uint32
	var sum int32
	for some := range slices.Chunk(hashes, len(places)) {
		for i, hash := range some {
			places[i] = n.slots[uint32(hash)&mask] & mask
		}
		for i, place := range places[:len(some)] {
			if place > 0 {
				places[i] = list.ends[place-1]
			}
		}
		for _, end := range places[:len(some)] {
			if end > 0 {
				sum += list.refs[end-1]
			}
		}
	}
	runtime.KeepAlive(sum) // keep the compiler from removing the loads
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
