package pace

import (
	"slices"
	"time"
)

// This file turns delays into pressure.

// Tolerance is the delay that makes a pressure of 1.
type Tolerance time.Duration

// The tolerances of writes and polls are far below their timeouts, because calls also wait before they are measured.
// On a throttled node a single entry can delay writes by 0.3 s, so a smaller tolerance would keep a backlog from clearing.
const (
	Write    = Tolerance(500 * time.Millisecond)
	Poll     = Tolerance(time.Second)
	Delivery = Tolerance(4 * time.Second)
)

// For moveHold after each step of a move of streams, delays count moveWeight times.
const moveHold, moveWeight = 3 * time.Second, 4

// History holds the last delays of one group's commits or decisions. The zero value is ready to use.
type History struct {
	delays [7]time.Duration
	next   int
}

// lasting adds a delay, and returns the part of it that most of the last ones had too.
func (h *History) lasting(delay time.Duration) time.Duration {
	h.delays[h.next] = delay
	h.next = (h.next + 1) % len(h.delays)
	sorted := h.delays
	slices.Sort(sorted[:])
	return min(delay, sorted[len(sorted)/2])
}

// Delayed records how much longer a commit or a decision took than it would on an idle node.
//
// A disk that stalls delays one commit, and the next one, whose writes have waited. Fewer jobs would not help those, so
// such a delay counts only while CPUs are scarce. A busy follower or a saturated group delays most commits, which
// always counts (invariant only-a-shortage-limits).
func (p *Pace) Delayed(h *History, delay time.Duration, tolerated Tolerance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lasting := h.lasting(delay)
	if delay <= 0 {
		return
	}
	now := time.Now()
	pressure := max(float64(lasting), p.cpus.scarcity()*float64(delay)) / float64(tolerated)
	if now.Sub(p.movedAt) < moveHold {
		pressure *= moveWeight
	}
	p.raise(pressure, now)
}

// DeliveryDelayed records how much longer than usual another group took to accept transfers. A slow destination keeps
// compaction from growing. It does not reduce it, because other groups may cope.
func (p *Pace) DeliveryDelayed(delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.raise(min(1, float64(delay)/float64(Delivery)), time.Now())
}

// MovesStreams makes background work give way to a move of streams, which is the remedy for a saturated node.
func (p *Pace) MovesStreams() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.movedAt = time.Now()
}

func (p *Pace) raise(pressure float64, now time.Time) {
	p.peak = max(p.pressure(now), min(pressure, pressureMax))
	p.peakAt = now
}

func (p *Pace) pressure(now time.Time) float64 {
	return decay(p.peak, now.Sub(p.peakAt), pressureMemory)
}

// Pressure is 0 on an idle node, and about 1 on one that does as much as it can.
func (p *Pace) Pressure() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pressure(time.Now())
}
