package kv

import (
	"fmt"
	"sync"
	"time"

	"github.com/skerrydb/skerry/storage/paced"
)

// health tracks the conditions that block writes. A write stall lasts from Pebble's begin event to its end event. A flush or
// compaction failure lasts until the next success. The disk counts as slow for as long as Pebble's disk health check keeps reporting it.
//
// Pebble retries failed background work immediately and forever, so the field pace adds a backoff.
type health struct {
	mu         sync.Mutex
	stall      string // the reason of a write stall, "" if there is none
	flush      error  // why the latest flush failed, nil if it did not
	compaction error
	slow       string    // the file operation that is slow
	slowUntil  time.Time // when the slow-disk report expires

	pace paced.Pace
}

const (
	// slowDiskAfter is the duration after which a file operation is reported as slow.
	slowDiskAfter = 5 * time.Second
	// slowDiskMemory is how long a slow-disk report stays valid. A hanging file operation is reported repeatedly, and this time is
	// longer than the interval between those reports.
	slowDiskMemory = 5 * time.Second
)

func (h *health) change(fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn()
}

func (h *health) stalled(reason string) { h.change(func() { h.stall = reason }) }

func (h *health) failed(of *error, err error) {
	h.change(func() { *of = err })
	h.pace.Failed()
}

func (h *health) succeeded(of *error) {
	h.change(func() { *of = nil })
	h.pace.Succeeded()
}

func (h *health) diskSlow(what string) {
	h.change(func() { h.slow, h.slowUntil = what, time.Now().Add(slowDiskMemory) })
}

// writesWait reports whether writes are stalled, which blocks commits and new flushes. It also returns the error of the latest
// flush, if that failed.
func (h *health) writesWait() (stalled bool, failing error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stall != "", h.flush
}

// reason describes what is blocking writes, or returns "" if nothing is.
func (h *health) reason() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.flush != nil:
		return fmt.Sprintf("flush is failing: %v", h.flush)
	case h.compaction != nil:
		return fmt.Sprintf("compaction is failing: %v", h.compaction)
	case h.stall != "":
		return "writes stalled: " + h.stall
	case h.slow != "" && time.Now().Before(h.slowUntil):
		return "disk is slow: " + h.slow
	}
	return ""
}

// Stalled returns the reason why writes are not making progress, or "" if the store is healthy. The possible reasons are a
// write stall, failing flushes or compactions, and a hanging file operation. Reads are not affected, and commits may succeed
// for a while. But with NoWAL nothing more becomes durable, and commits eventually block. The condition clears when its cause
// does.
func (e *Engine) Stalled() (reason string) { return e.events.health.reason() }

// Damage returns an error that names a corrupt file, if a read or a compaction has found one. See paced.Damage.
func (e *Engine) Damage() (blocksWrites bool, err error) { return e.events.damage.Check(e.opts.FS) }
