package fanout

import (
	"cmp"
	"sync"
	"time"
)

// towards95th updates an estimate of the 95th percentile of latencies, which is 0 at first, with one more call. The
// estimate rises nineteen times as far for a slower call as it falls for a faster one, so it settles where one call of
// twenty is slower.
func towards95th(estimate, took time.Duration) time.Duration {
	estimate = cmp.Or(estimate, hedgeFirst*2/3)
	step := estimate / 200
	if took > estimate {
		estimate += 19 * step
	} else {
		estimate -= step
	}
	return max(time.Millisecond, min(estimate, hedgeLatest))
}

const (
	// A second replica is asked no sooner and no later than that.
	hedgeSoonest = 50 * time.Millisecond
	hedgeLatest  = 2 * time.Second
	// Without experience.
	hedgeFirst = 200 * time.Millisecond
	// Second calls per first call, on average, and how many may come at once: all
	// of them slow at the same time means load, which more calls would add to.
	hedgeShare = 0.05
	hedgeBurst = 20
)

// hedges knows how long calls usually take, and how many more may be made.
type hedges struct {
	mu     sync.Mutex
	tokens float64
	usual  map[string]time.Duration // by call: what 19 of 20 stay below
}

func newHedges() *hedges {
	return &hedges{tokens: hedgeBurst, usual: map[string]time.Duration{}}
}

// delay counts a call and returns after which time it is slow.
func (h *hedges) delay(call string) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tokens = min(hedgeBurst, h.tokens+hedgeShare)
	usual, known := h.usual[call]
	if !known {
		return hedgeFirst
	}
	return max(hedgeSoonest, min(usual*3/2, hedgeLatest))
}

// took learns from a call that was answered.
func (h *hedges) took(call string, d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.usual[call] = towards95th(h.usual[call], d)
}

// allow spends a token.
func (h *hedges) allow() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.tokens < 1 {
		return false
	}
	h.tokens--
	return true
}

const (
	// Writes given up per write, on average, and how many may be at once: what is
	// under way to a leader in the moment in which it hangs.
	giveUpShare = 0.05
	giveUpBurst = 256
)

// giveUps decides when a write is given up and proposed again. That helps if the leader hangs. If the leader is only
// busy, it adds to its work.
type giveUps struct {
	mu    sync.Mutex
	spent float64
	// The 95th percentile of the writes that succeeded.
	usual map[groupCall]time.Duration
}

type groupCall struct {
	group uint64
	call  string
}

// after counts a write and returns how long its attempt may take: the given time, or twice what such writes normally
// take in the group. It returns 0 if the write must not be given up.
func (g *giveUps) after(write groupCall, least time.Duration) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spent = max(0, g.spent-giveUpShare)
	if g.spent >= giveUpBurst {
		return 0
	}
	return max(least, 2*g.usual[write])
}

// took learns from a write that succeeded.
func (g *giveUps) took(write groupCall, d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.usual == nil {
		g.usual = map[groupCall]time.Duration{}
	}
	g.usual[write] = towards95th(g.usual[write], d)
}

func (g *giveUps) spend() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spent++
}
