package kv

import (
	"bytes"
	"fmt"
	"hash/maphash"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
)

// writeIndex is a hash index that finds the latest write to a row in a transaction's batch. Writes are added to the index only when
// a read needs it, at the cost of one hash each. So a transaction that does not read after writing pays nothing. The index is
// unordered; iteration uses Pebble's indexed batch instead (see pebbleWriter.Order).
type writeIndex struct {
	slots  []writeSlot // open addressing; the length is a power of two, and at most half the slots are used
	used   int
	seed   maphash.Seed
	end    int // batch offset up to which writes are indexed
	ranges []deletedRange
}

// writeSlot refers to a write by its offset in the batch. Offset zero marks an empty slot.
type writeSlot struct {
	hash, at uint32
}

// deletedRange is a range deletion, with its offset in the batch. It hides committed rows and earlier writes in the batch.
type deletedRange struct {
	at            uint32
	lower, higher []byte
}

const (
	minWriteSlots = 64
	// maxDeletedRanges limits how many range deletions a read has to check. If a transaction makes more range deletions, its reads
	// use Pebble's indexed batch instead. That is rare, because small buckets are deleted row by row.
	maxDeletedRanges = 16
)

// update indexes the writes added since the last call. It reports whether writeIndex.find may be used.
func (w *writeIndex) update(repr []byte) bool {
	if w.end < len(repr) {
		w.read(repr)
	}
	return len(w.ranges) <= maxDeletedRanges
}

// find returns the value of the latest write to a row. Its last result (known) is false if the batch has not touched the row. If the
// batch deleted the row, find returns known == true and found == false.
func (w *writeIndex) find(repr, key []byte) (value []byte, found, known bool) {
	slot := w.slot(repr, key, w.hash(key))
	for i := range w.ranges {
		r := &w.ranges[i]
		if r.at > slot.at && bytes.Compare(r.lower, key) <= 0 && bytes.Compare(key, r.higher) < 0 {
			return nil, false, true
		}
	}
	if slot.at == 0 {
		return nil, false, false
	}
	kind, _, value := writeAt(repr, slot.at)
	return value, kind == pebble.InternalKeyKindSet, true
}

func (w *writeIndex) read(repr []byte) {
	if w.slots == nil {
		w.seed = maphash.MakeSeed()
		w.slots = make([]writeSlot, minWriteSlots)
		w.end = batchrepr.HeaderLen
	}
	for rest := batchrepr.Reader(repr[w.end:]); len(rest) > 0; {
		at := uint32(len(repr) - len(rest))
		kind, key, value, ok, err := rest.Next()
		if !ok {
			panic(fmt.Errorf("kv: read batch: %v", err)) // no I/O is involved, so this is a bug in this package
		}
		if kind == pebble.InternalKeyKindRangeDelete {
			w.ranges = append(w.ranges, deletedRange{at: at, lower: key, higher: value})
			continue
		}
		if 2*w.used >= len(w.slots) {
			w.grow()
		}
		hash := w.hash(key)
		slot := w.slot(repr, key, hash)
		if slot.at == 0 {
			w.used++
		}
		*slot = writeSlot{hash: hash, at: at}
	}
	w.end = len(repr)
}

func (w *writeIndex) hash(key []byte) uint32 { return uint32(maphash.Bytes(w.seed, key)) }

// slot returns the slot of a row, or the empty slot where the row would be inserted.
func (w *writeIndex) slot(repr, key []byte, hash uint32) *writeSlot {
	mask := uint32(len(w.slots) - 1)
	for i := hash & mask; ; i = (i + 1) & mask {
		s := &w.slots[i]
		if s.at == 0 {
			return s
		}
		if s.hash != hash {
			continue
		}
		if _, other, _ := writeAt(repr, s.at); bytes.Equal(other, key) {
			return s
		}
	}
}

func (w *writeIndex) grow() {
	old := w.slots
	w.slots = make([]writeSlot, 2*len(old))
	mask := uint32(len(w.slots) - 1)
	for _, s := range old {
		if s.at == 0 {
			continue
		}
		i := s.hash & mask
		for w.slots[i].at != 0 {
			i = (i + 1) & mask
		}
		w.slots[i] = s
	}
}

// writeAt decodes the write at the given batch offset.
func writeAt(repr []byte, at uint32) (kind pebble.InternalKeyKind, key, value []byte) {
	rest := batchrepr.Reader(repr[at:])
	kind, key, value, _, _ = rest.Next()
	return kind, key, value
}
