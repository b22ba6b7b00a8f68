package compactions

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pace spares a store compactions that cost much and bring little. Its tables hold rows from all over its keys, so
// however small one is, merging it writes all of the level below anew. The zero value holds nothing back.
type Pace struct {
	// Gather is how long a table that was written out waits for others, unless the store is compacting anyway.
	Gather time.Duration
	// Rest is how many times as long as a compaction for deleted rows took the store then does only those that it
	// needs. Queues make each table one of many deleted rows.
	Rest int
}

const (
	// Tables that are gathered at most: reads go through each.
	gatherMax = 6
	// The longest rest: deleted rows take disk.
	restMax = 3 * time.Minute
	// How often to look whether a rest is over, or what waits has become needed.
	lookResting = time.Second
	// Pebble's word for a compaction of a table with many deleted rows.
	denseReason = "tombstone-density"
)

// flushed begins to gather tables, or ends it. The store calls it under its lock, before it asks to compact.
func (s *Scheduler) flushed(info pebble.FlushInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case info.Err != nil || s.pace.Gather == 0 || s.closed:
	case s.gathered > 0:
		if s.gathered++; s.gathered == gatherMax {
			s.begin.Reset(0)
		}
	case !s.held && s.running == 0:
		s.held, s.gathered = true, 1
		s.begin.Reset(s.pace.Gather)
	}
}

// compacted begins a rest.
func (s *Scheduler) compacted(info pebble.CompactionInfo) {
	if info.Reason != denseReason {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resting = time.Now().Add(min(time.Duration(s.pace.Rest)*info.TotalDuration, restMax))
}

// rests tells whether optional compactions wait. The lock is held.
func (s *Scheduler) rests() bool { return time.Now().Before(s.resting) }
