package load

import (
	"slices"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Call is a kind of call that clients wait for.
type Call int

// The Brake tracks a separate p99 latency for each kind of call.
const (
	Add Call = iota
	Query
	calls
)

const (
	// The baseline p99 is computed from a sample of at most usualCalls calls, which are taken at least usualEach apart. While the sample has fewer than
	// usualLeast calls, the baseline is unknown.
	usualCalls, usualLeast = 1000, 20
	usualEach              = 10 * time.Millisecond
	// A call counts as slow if it takes slowBy times as long as the baseline p99.
	slowBy = 1.5
	// The shortest, the initial and the longest pause of a move, as multiples of the time that the move has just worked. Even with the
	// longest pause, a move works a tenth of the time, so it still finishes.
	restLeast, restFirst, restMost = 1, 3, 9
	// restEases is the factor that shrinks the pause after an interval with normal latency. After high latency, the pause doubles.
	restEases = 0.8
)

// Brake computes how long range moves must pause so that they do not slow down the node's clients. It compares the latency during
// moves with a baseline from before. The zero value is ready to use, and is safe for concurrent use.
type Brake struct {
	mu     sync.Mutex
	kinds  [calls]latencies
	moving bool
	rest   float64
}

type latencies struct {
	// usual is a ring buffer of baseline latencies, and noted is the time of the last write to it.
	usual []time.Duration
	next  int
	noted time.Time
	// bound is the latency above which a call is slow, or 0 if the baseline is unknown.
	bound time.Duration
	// calls counts the calls since the last Look, and slow those of them that exceeded bound.
	calls, slow int
	// all counts every call since the start, by its latency.
	all  [nodev1.LatencyBuckets]uint64
	last time.Time
}

// Done returns the number of calls since the process started, and the end of the last one.
func (b *Brake) Done(call Call) (calls uint64, last time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, n := range b.kinds[call].all {
		calls += n
	}
	return calls, b.kinds[call].last
}

// Latencies returns the number of calls in each latency bucket since the process started.
func (b *Brake) Latencies(call Call) []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.kinds[call].all[:])
}

// Took records the latency of a completed call.
func (b *Brake) Took(call Call, began, ended time.Time) {
	took := ended.Sub(began)
	bucket := nodev1.LatencyBucket(took)
	b.mu.Lock()
	defer b.mu.Unlock()
	l := &b.kinds[call]
	l.all[bucket]++
	l.last = ended
	l.calls++
	if l.bound > 0 && took > l.bound {
		l.slow++
	}
	// Calls made during a move normally stay out of the baseline. But if calls stay slow even at the longest pause, moves are not the
	// cause, so their latencies are added to the baseline too.
	if (!b.moving || b.rest == restMost || l.bound == 0) && ended.Sub(l.noted) >= usualEach {
		if len(l.usual) < usualCalls {
			l.usual = append(l.usual, 0)
		}
		l.usual[l.next], l.next, l.noted = took, (l.next+1)%usualCalls, ended
	}
}

// Look evaluates the calls since the previous Look, which should have been about a second ago. It returns how long moves must pause,
// as a multiple of their working time, or 0 if there were no calls. The parameter says whether any range is being moved.
func (b *Brake) Look(moving bool) float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	called, risen := false, false
	for i := range b.kinds {
		l := &b.kinds[i]
		called, risen = called || l.calls > 0, risen || l.slow*100 > l.calls
		if l.calls > 0 && len(l.usual) >= usualLeast {
			sorted := slices.Sorted(slices.Values(l.usual))
			l.bound = time.Duration(slowBy * float64(sorted[len(sorted)*99/100]))
		}
		l.calls, l.slow = 0, 0
	}
	b.moving = moving
	switch {
	case !called:
		b.rest = 0
	case !moving || b.rest == 0:
		b.rest = restFirst
	case risen:
		b.rest = min(2*b.rest, restMost)
	default:
		b.rest = max(restEases*b.rest, restLeast)
	}
	return b.rest
}
