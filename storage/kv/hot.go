package kv

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// GetHot is Get for keys that one transaction after the other reads, whether they exist or not: the namespace
// remembers them, with what is written to them.
func (b *Bucket) GetHot(key []byte) []byte {
	tx := b.tx
	if tx.db == nil || len(key) == 0 || tx.db.NoMemory {
		return b.Get(key)
	}
	hot, row := &tx.db.ns.hot, b.child(key, endKey)
	value, known := hot.get(row, tx.turn)
	if !known {
		value, _ = tx.get(row)
		hot.keep(row, value, tx.turn)
	}
	return value
}

// hotRows are the latest values of a namespace's rows that were read by GetHot.
//
// Time passes in turns: a writer has an odd one to itself, and what it changes holds from the even one after it.
// Readers note the turn before they take their view, and believe only what held by then. They add rows only in that
// turn, and only if it is even: so while a writer is open, nobody else changes the rows.
type hotRows struct {
	turn atomic.Uint64 // changed under the lock

	mu    sync.RWMutex
	rows  map[string]*hotRow
	bytes int
}

type hotRow struct {
	value []byte // nil if there is no such row; never changed in place
	since uint64 // the turn from which on it is so
}

const (
	// maxHotBytes bounds a namespace's rows; beyond it all are forgotten.
	maxHotBytes = 1 << 20
	// maxHotRowBytes bounds one.
	maxHotRowBytes = 8 << 10
	hotRowOverhead = 96
)

func hotCost(key, value int) int { return key + value + hotRowOverhead }

// readerTurn is the last turn without a writer of which a view that is taken next sees all.
func (h *hotRows) readerTurn() uint64 { return h.turn.Load() &^ 1 }

// open begins a writer's turn, and returns it.
func (h *hotRows) open() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.turn.Add(1)
}

// close ends it. What a writer set that did not commit is forgotten.
func (h *hotRows) close(committed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !committed {
		h.rows, h.bytes = nil, 0
	}
	h.turn.Add(1)
}

// after is the turn from which on holds what is known in a turn.
func after(turn uint64) uint64 { return turn + turn%2 }

func (h *hotRows) get(key []byte, turn uint64) (value []byte, known bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if row := h.rows[string(key)]; row != nil && row.since <= after(turn) {
		return row.value, true
	}
	return nil, false
}

// keep remembers what was read in a turn, if that still lasts.
func (h *hotRows) keep(key, value []byte, turn uint64) {
	cost := hotCost(len(key), len(value))
	if cost > maxHotRowBytes || h.turn.Load() != turn {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.turn.Load() != turn || h.rows[string(key)] != nil {
		return
	}
	if h.rows == nil || h.bytes+cost > maxHotBytes {
		h.rows, h.bytes = map[string]*hotRow{}, 0
	}
	h.rows[string(key)] = &hotRow{slices.Clip(bytes.Clone(value)), after(turn)}
	h.bytes += cost
}

// wrote takes note of a writer's change: a value, or none.
func (h *hotRows) wrote(key, value []byte, exists bool) {
	row := h.rows[string(key)]
	if row == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bytes -= hotCost(len(key), len(row.value))
	cost := hotCost(len(key), len(value))
	if !exists || cost > maxHotRowBytes { // what is deleted is seldom asked for again
		delete(h.rows, string(key))
		return
	}
	if h.bytes+cost > maxHotBytes {
		h.rows, h.bytes = map[string]*hotRow{string(key): row}, 0
	}
	row.value, row.since = slices.Clip(append([]byte{}, value...)), after(h.turn.Load())
	h.bytes += cost
}

// forget drops the rows that begin with a prefix, for a writer.
func (h *hotRows) forget(prefix []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	begin := string(prefix)
	maps.DeleteFunc(h.rows, func(key string, row *hotRow) bool {
		gone := strings.HasPrefix(key, begin)
		if gone {
			h.bytes -= hotCost(len(key), len(row.value))
		}
		return gone
	})
}

// replace runs fn, which replaces all rows, in a turn of its own.
func (h *hotRows) replace(fn func() error) error {
	h.open()
	defer h.close(false)
	h.forget(nil)
	return fn()
}
