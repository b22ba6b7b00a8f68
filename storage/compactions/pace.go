package compactions

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pace postpones compactions that cost much and gain little. Each flushed table has rows from the whole key space, so compacting
// even a small table rewrites the entire level below it. The zero Pace postpones nothing.
type Pace struct {
	// Gather is how long a flushed table waits for more tables before they are compacted together. There is no such wait while a
	// compaction is already running. On a busy node, a value of 15 s saves about 4% of the CPU time.
	Gather time.Duration
	// Rest pauses optional compactions after a tombstone-density compaction, which compacts a table with many deleted rows. The
	// pause lasts Rest times as long as that compaction took. A key range that is used as a queue leaves deleted rows in every
	// table, so without the pause Pebble would rewrite the lowest level once for each table.
	Rest int
}

const (
	// gatherMax limits how many flushed tables may wait for compaction. It is low because reads have to search each of them.
	gatherMax = 6
	// restMax limits the pause of optional compactions, because deleted rows take up disk space until they are compacted.
	restMax = 3 * time.Minute
	// pausedPollInterval is how often the scheduler polls while optional compactions are paused. It checks whether the pause is
	// over, and whether a waiting compaction is no longer optional.
	pausedPollInterval = time.Second
	// denseReason is Pebble's name for the compaction of a table with many deleted rows.
	denseReason = "tombstone-density"
)

// flushed handles the end of a flush. It starts the delay of Pace.Gather, or ends that delay early once gatherMax tables are
// waiting. Pebble calls it with Pebble's lock held, before requesting a compaction.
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
