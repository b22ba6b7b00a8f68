package compactions

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pace postpones compactions that cost much and gain little. Each flushed table has rows from the whole key space, so merging
// even a small one rewrites the entire level below. The zero value postpones nothing.
type Pace struct {
	// Gather is how long a flushed table waits for more tables before they are compacted together. It does not apply while a
	// compaction is already running. On a busy node, 15 s saves about 4% of the CPU time.
	Gather time.Duration
	// Rest pauses optional compactions after a tombstone-density compaction, for Rest times that compaction's duration. Queues
	// fill every table with deleted rows, so Pebble would otherwise rewrite the lowest level for each table.
	Rest int
}

const (
	// gatherMax is the maximum number of flushed tables that wait, because reads have to search each of them.
	gatherMax = 6
	// restMax is the longest pause, because deleted rows take up disk space.
	restMax = 3 * time.Minute
	// pausedPollInterval is how often the scheduler checks whether a pause is over or a waiting compaction has become required.
	pausedPollInterval = time.Second
	// denseReason is Pebble's name for the compaction of a table with many deleted rows.
	denseReason = "tombstone-density"
)

// flushed starts the Gather delay, or ends it early once gatherMax tables wait. Pebble calls it with its lock held, before it
// requests a compaction.
func (s *Scheduler) flushed(info pebble.FlushInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case info.Err != nil || s.pace.Gather == 0 || s.closed:
	case s.gathered > 0:
		s.gathered++
		if s.gathered == gatherMax {
			s.begin.Reset(0)
		}
	case !s.held && s.running == 0:
		s.held, s.gathered = true, 1
		s.begin.Reset(s.pace.Gather)
	}
}

// compacted starts a pause after a tombstone-density compaction.
func (s *Scheduler) compacted(info pebble.CompactionInfo) {
	if info.Reason != denseReason {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resting = time.Now().Add(min(time.Duration(s.pace.Rest)*info.TotalDuration, restMax))
}

// rests reports whether optional compactions are paused. The caller must hold s.mu.
func (s *Scheduler) rests() bool { return time.Now().Before(s.resting) }
