package raft

import (
	"slices"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A group that is busy adding segments "lingers": it delays its next Raft entry, so that the entry carries more segments. Each entry costs a sync, a store
// transaction and several goroutine switches, however few commands it has.
const (
	// busyAdds is how many segments one entry must add for the group to count as busy. A quiet group never delays a command.
	busyAdds = 8
	// maxLinger limits the delay. Longer delays saved no more CPU time.
	maxLinger = 2 * time.Millisecond
)

// isAdd reports whether the proposal adds a segment. The blocks of tenants are added with another kind of command.
func (p *proposal) isAdd() bool { return p.command.GetKind() == raftlogv1.Kind_KIND_ADD_BLOCK }

// startLingering decides whether the entry after the given one waits for more adds. It returns a channel that is closed when enough
// have arrived, or nil if the next entry is to be sent at once.
//
// The batcher waits for three new adds for every four in the last entry. It does not wait for all four, because some of those
// callers add to another group next, and the timeout would then lower their throughput. Other commands are never delayed, because
// most of them come from loops that propose one at a time.
func (b *batcher) startLingering(sent []*proposal) <-chan struct{} {
	adds := 0
	for _, p := range sent {
		if p.isAdd() {
			adds++
		}
	}
	if adds < busyAdds {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	full := len(b.waiting) >= maxEntryCommands || b.bytes >= maxEntryBytes
	if b.closed || full || slices.ContainsFunc(b.waiting, func(p *proposal) bool { return !p.isAdd() }) {
		return nil
	}
	b.expected = min(len(b.waiting)+adds*3/4, maxEntryCommands)
	b.enough = make(chan struct{})
	return b.enough
}

// linger waits until the channel from startLingering is closed, but no longer than maxLinger.
func (b *batcher) linger(enough <-chan struct{}) {
	timeout := time.NewTimer(maxLinger)
	defer timeout.Stop()
	select {
	case <-enough:
	case <-timeout.C:
		b.mu.Lock()
		defer b.mu.Unlock()
		b.stopLingering()
	}
}

// stopLingering ends the delay of the next entry, if there is one. The caller must hold b.mu.
func (b *batcher) stopLingering() {
	if b.enough != nil {
		close(b.enough)
		b.enough = nil
	}
}
