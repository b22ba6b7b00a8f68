package disk

import (
	"slices"
	"sync"
	"time"
)

const (
	// lastingWindow is the number of probe intervals over which the median sync time is taken. The median keeps a single spike from
	// marking the disk as slow. There is no median until more than half of these intervals have been measured.
	lastingWindow = 15
	// lastingMemory is the number of probe intervals for which the highest median sync time is remembered, so that the state of
	// an intermittently slow disk does not flap.
	lastingMemory = 120
	// slowSync is the sync time from which a disk counts as slow. Even spinning disks are faster, unless they are overloaded.
	slowSync = 100 * time.Millisecond
)

// syncs adds up the number and the durations of the fsyncs that have completed since the last call of syncs.take.
type syncs struct {
	mu    sync.Mutex
	took  time.Duration
	count int
}

func (s *syncs) add(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.took += took
	s.count++
}

// take returns the mean sync time and whether there were any syncs, and resets the counters.
func (s *syncs) take() (mean time.Duration, some bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > 0 {
		mean, some = s.took/time.Duration(s.count), true
	}
	s.took, s.count = 0, 0
	return mean, some
}

// lasting measures the sustained sync time, ignoring short spikes.
type lasting struct {
	means, medians []time.Duration // sliding windows, oldest first
}

// add records the mean sync time of one interval.
func (l *lasting) add(mean time.Duration) {
	l.means = keep(l.means, mean, lastingWindow)
	if len(l.means) > lastingWindow/2 {
		sorted := slices.Sorted(slices.Values(l.means))
		l.medians = keep(l.medians, sorted[(len(sorted)-1)/2], lastingMemory)
	}
}

// worst returns the highest of the recent median sync times, or 0 if there are too few measurements.
func (l *lasting) worst() time.Duration {
	if len(l.medians) == 0 {
		return 0
	}
	return slices.Max(l.medians)
}

// keep appends a value to a sliding window, and drops the oldest value if the window is full.
func keep(values []time.Duration, value time.Duration, most int) []time.Duration {
	if len(values) == most {
		values = slices.Delete(values, 0, 1)
	}
	return append(values, value)
}
