package fanout

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// towards95th updates an estimate of the 95th percentile latency with the duration of one more call. An estimate of 0 means that
// nothing has been measured yet. A call that is slower than the estimate raises it by 19 steps, and a faster call lowers it by one
// step. The estimate therefore settles at the value that one call in 20 exceeds.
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
	// hedgeSoonest and hedgeLatest bound the delay before a read is hedged.
	hedgeSoonest = 50 * time.Millisecond
	hedgeLatest  = 2 * time.Second
	// hedgeFirst is the delay before any latency has been measured.
	hedgeFirst = 200 * time.Millisecond
	// Hedges are rate-limited by a token bucket: hedgeShare is the average number of hedges allowed per call, and hedgeBurst is the
	// bucket's size. The limit is needed because load can make all calls slow at once, and hedging them all would add more load.
	hedgeShare = 0.05
	hedgeBurst = 20
)

// hedges tracks the latency of reads and rate-limits hedged calls.
type hedges struct {
	mu     sync.Mutex
	tokens float64
	usual  map[string]time.Duration // estimated 95th percentile, by call name
}

func newHedges() *hedges {
	return &hedges{tokens: hedgeBurst, usual: map[string]time.Duration{}}
}

// delay adds the tokens that one call earns to the bucket, and returns how long to wait before hedging the call.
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

// took updates the latency estimate with a successful call.
func (h *hedges) took(call string, d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.usual[call] = towards95th(h.usual[call], d)
}

// allow takes a token, and reports false if there is none.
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
	// giveUpShare is the average fraction of writes that may be abandoned and retried. giveUpBurst is how many writes may be abandoned
	// at once. The burst is large enough for all writes that are in flight when a leader starts to hang.
	giveUpShare = 0.05
	giveUpBurst = 256
)

// giveUps decides when a slow write attempt is abandoned and sent again. Resending helps if the leader hangs, but adds to the
// leader's load if it is merely busy.
type giveUps struct {
	mu    sync.Mutex
	spent float64
	// usual is the estimated 95th percentile of the latency of successful writes.
	usual map[groupCall]time.Duration
	// completed holds the time of each replica's last successful call of each kind. The kinds are kept apart because some of them, such as a
	// poll that finds no job, also succeed on a leader that can commit nothing.
	completed map[replicaCall]time.Time
}

type replicaCall struct {
	groupCall
	node string
}

type groupCall struct {
	group uint64
	call  string
}

// after returns the timeout for one attempt of a write: twice the group's 95th percentile latency, but not below least. It returns 0 (no timeout) if too many
// writes have been abandoned recently. Each call earns back the fraction giveUpShare of one abandoned write.
func (g *giveUps) after(write groupCall, least time.Duration) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spent = max(0, g.spent-giveUpShare)
	if g.spent >= giveUpBurst {
		return 0
	}
	return max(least, 2*g.usual[write])
}

// afterSilence returns the context for one attempt of a write. The context is cancelled once the replica has completed none of this router's writes
// of that kind for the given time. A replica that completes other writes does not hang, and a resent write would only go to the end of its group's queue.
func (g *giveUps) afterSilence(ctx context.Context, replica replicaCall, silence time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	var timer *time.Timer
	g.mu.Lock() // The callback must not run before timer is set.
	defer g.mu.Unlock()
	timer = time.AfterFunc(silence, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if left := time.Until(g.completed[replica].Add(silence)); left > 0 && ctx.Err() == nil {
			timer.Reset(left)
		} else {
			cancel()
		}
	})
	return ctx, func() {
		cancel()
		timer.Stop()
	}
}

// took records a successful write.
func (g *giveUps) took(write groupCall, node string, d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.usual == nil {
		g.usual, g.completed = map[groupCall]time.Duration{}, map[replicaCall]time.Time{}
	}
	g.usual[write], g.completed[replicaCall{write, node}] = towards95th(g.usual[write], d), time.Now()
}

func (g *giveUps) spend() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.spent++
}
