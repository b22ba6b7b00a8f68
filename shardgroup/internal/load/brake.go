package load

import (
	"slices"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Call is a kind of call that clients wait for.
type Call int

// Each kind has a p99 of its own.
const (
	Add Call = iota
	Query
	calls
)

const (
	// The usual p99 is that of so many calls, with at least that time between them. Of fewer than the least
	// it is not known.
	usualCalls, usualLeast = 1000, 20
	usualEach              = 10 * time.Millisecond
	// A call is slow if it takes half as long again as the usual p99.
	slowBy = 1.5
	// Rests, as multiples of the time of work. The longest leaves a move a tenth of the time, so it ends.
	restLeast, restFirst, restMost = 1, 3, 9
	// A rest shrinks by that after a look at which all was well, and doubles otherwise.
	restEases = 0.8
)

// Brake tells how long moves of ranges have to rest, so that the node's clients do not notice them. It compares
// calls during moves with those before. The zero value works; it is safe for concurrent use.
type Brake struct {
	mu     sync.Mutex
	kinds  [calls]latencies
	moving bool
	rest   float64
}

type latencies struct {
	// A ring, and when it was written last.
	usual []time.Duration
	next  int
	noted time.Time
	// What is slow; 0 if that is not known.
	bound time.Duration
	// Since the last look.
	calls, slow int
	// all counts every call since the start, by its latency.
	all [nodev1.LatencyBuckets]uint64
}

// Latencies returns the number of calls in each bucket of latency, since the start.
func (b *Brake) Latencies(call Call) []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.kinds[call].all[:])
}

// Took counts a call that was answered.
func (b *Brake) Took(call Call, began, ended time.Time) {
	took := ended.Sub(began)
	bucket := nodev1.LatencyBucket(took)
	b.mu.Lock()
	defer b.mu.Unlock()
	l := &b.kinds[call]
	l.all[bucket]++
	l.calls++
	if l.bound > 0 && took > l.bound {
		l.slow++
	}
	// What stays slow although moves hardly work is not slow because of them: it becomes usual.
	if (!b.moving || b.rest == restMost || l.bound == 0) && ended.Sub(l.noted) >= usualEach {
		if len(l.usual) < usualCalls {
			l.usual = append(l.usual, 0)
		}
		l.usual[l.next], l.next, l.noted = took, (l.next+1)%usualCalls, ended
	}
}

// Look judges the calls since the last look, about a second ago, and returns how many times as long as they work
// moves are to rest; 0 if nobody calls. It is told whether ranges move.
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
	switch b.moving = moving; {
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

// Rest returns what the last look did.
func (b *Brake) Rest() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rest
}
