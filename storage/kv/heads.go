package kv

import (
	"bytes"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
)

// heads caches the position of the first live row (the head) of each queue in a namespace. Consuming a queue leaves deleted rows at
// its start until Pebble compacts them, and every scan would have to skip them all. So the cache remembers the first row that a
// HeadCursor's scan found. A later scan of the same or a newer snapshot can start at that row, unless a smaller row has been written since.
type heads struct {
	// The fields applied and begun both count commits. The first is incremented after a commit has become visible, so a new
	// transaction is sure to see that many commits. The second is incremented before the commit becomes visible.
	applied atomic.Uint64

	mu    sync.Mutex
	begun uint64
	list  atomic.Pointer[[]*head] // sorted by lower bound; the ranges do not overlap
}

// head tracks the first live row in [lower, upper). The bounds never change.
type head struct {
	lower, upper []byte

	// head.floor is the key at which a scan may start, or nil if none is known. head.since is a commit number. A snapshot that
	// includes that commit has no row in [lower, floor), so head.floor is valid for such a snapshot.
	floor []byte
	since uint64
	// head.sets holds the smallest row that each recent commit wrote in this range. Recent means that the commit's number is greater
	// than head.known. An entry is dropped when a later commit writes a smaller or equal row, so the entries ascend by both commit and row.
	sets  []headSet
	known uint64
}

type headSet struct {
	commit uint64
	row    []byte
}

// maxHeads limits the number of cached heads. When the limit is reached, the cache is cleared.
const maxHeads = 256

// maxHeadSets limits how many recent commits are remembered for each cached first row (head.sets). A scan's result can be cached only
// if the commits since its snapshot are still remembered. maxHeadSets is a variable so that a test can lower it.
var maxHeadSets = 64

func (h *heads) all() []*head {
	if list := h.list.Load(); list != nil {
		return *list
	}
	return nil
}

// place returns the index of the last head whose lower bound is at or before row, or -1 if there is none.
func place(list []*head, row []byte) int {
	return sort.Search(len(list), func(i int) bool { return bytes.Compare(list[i].lower, row) > 0 }) - 1
}

// floor returns a key at which a scan of a queue may start without missing a row, or nil if none is known. The first argument is the
// queue's lower bound. The second is the number of a commit that the scan's snapshot includes.
func (h *heads) floor(lower []byte, at uint64) []byte {
	list := h.all()
	i := place(list, lower)
	if i < 0 || !bytes.Equal(list[i].lower, lower) {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if one := list[i]; one.since <= at {
		return one.floor
	}
	return nil
}

// found records the first row that a scan found in [lower, upper). The last argument is the number of a commit that the scan's
// snapshot includes.
func (h *heads) found(lower, upper, row []byte, at uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	one := h.remember(lower, upper)
	if one == nil || at < one.known {
		return
	}
	for _, set := range one.sets {
		if set.commit > at {
			if bytes.Compare(set.row, row) < 0 {
				row = set.row
			}
			break
		}
	}
	if one.floor == nil || bytes.Compare(one.floor, row) < 0 {
		one.floor, one.since = bytes.Clone(row), h.begun
	}
}

// remember returns the head with these bounds, and creates it if needed. It returns nil if the range overlaps another head.
func (h *heads) remember(lower, upper []byte) *head {
	list := h.all()
	i := place(list, lower)
	if i >= 0 && bytes.Equal(list[i].lower, lower) && bytes.Equal(list[i].upper, upper) {
		return list[i]
	}
	if i >= 0 && bytes.Compare(lower, list[i].upper) < 0 || i+1 < len(list) && bytes.Compare(list[i+1].lower, upper) < 0 {
		return nil
	}
	one := &head{lower: bytes.Clone(lower), upper: bytes.Clone(upper), known: h.begun}
	if len(list) >= maxHeads {
		list, i = nil, -1
	}
	list = slices.Insert(slices.Clone(list), i+1, one)
	h.list.Store(&list)
	return one
}

// commit records a transaction's writes, and moves each cached head position back if the transaction wrote a row before it. It
// then runs fn, which makes the writes visible.
func (h *heads) commit(w *headWrites, fn func() error) error {
	h.mu.Lock()
	h.begun++
	for i, one := range h.all() {
		if row := w.least(i, one); row != nil {
			one.set(h.begun, row)
		}
	}
	h.mu.Unlock()
	defer h.applied.Add(1)
	return fn()
}

// set records the smallest row that a commit writes in this head's range.
func (one *head) set(commit uint64, row []byte) {
	for n := len(one.sets); n > 0 && bytes.Compare(one.sets[n-1].row, row) >= 0; n-- {
		one.sets = one.sets[:n-1]
	}
	if len(one.sets) == maxHeadSets {
		one.known = one.sets[0].commit
		one.sets = slices.Delete(one.sets, 0, 1)
	}
	one.sets = append(one.sets, headSet{commit, row})
	if one.floor != nil && bytes.Compare(row, one.floor) < 0 {
		one.floor = row
	}
}

// forget clears the cache and runs fn, which replaces all rows of the namespace.
func (h *heads) forget(fn func() error) error {
	h.mu.Lock()
	h.begun++
	h.list.Store(nil)
	h.mu.Unlock()
	defer h.applied.Add(1)
	return fn()
}

// headWrites holds, for each queue, the smallest row that a transaction wrote in it. It covers only the queues whose heads were
// cached when the transaction started.
type headWrites struct {
	list []*head
	rows [][]byte
}

func (w *headWrites) begin(list []*head) { w.list, w.rows = list, make([][]byte, len(list)) }

// set records a written row.
func (w *headWrites) set(row []byte) {
	i := place(w.list, row)
	inside := i >= 0 && bytes.Compare(row, w.list[i].upper) < 0
	if inside && (w.rows[i] == nil || bytes.Compare(row, w.rows[i]) < 0) {
		w.rows[i] = append(w.rows[i][:0], row...)
	}
}

// least returns the smallest row that the transaction wrote in the head's range, or nil if it wrote none. The parameter i is a
// hint for the head's index in w.list. If the head was cached only after the transaction started, writes to its range were not
// tracked, so least returns the range's lower bound to be safe.
func (w *headWrites) least(i int, one *head) []byte {
	if i >= len(w.list) || w.list[i] != one {
		i = place(w.list, one.lower)
		if i < 0 || w.list[i] != one {
			return one.lower
		}
	}
	return w.rows[i]
}
