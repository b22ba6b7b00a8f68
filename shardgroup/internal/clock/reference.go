package clock

import (
	"math/rand/v2"
	"slices"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Reference is what the directory's leader has nodes compare their clocks by: it counts
// from a moment on, and its own wall clock is but one of those that are compared.
type Reference struct {
	clock *Clock
	id    uint64
	began time.Time
}

// Reference begins one.
func (c *Clock) Reference() *Reference {
	return &Reference{clock: c, id: rand.Uint64() | 1, began: c.now()}
}

// Answer is for a node that reports. Clocks are the last reports of all living nodes;
// complete says that each of them had time to report.
func (r *Reference) Answer(clocks []*nodev1.ClockReport, complete bool) *nodev1.ClockReference {
	now := r.clock.now()
	answer := &nodev1.ClockReference{Id: r.id, Elapsed: int64(now.Sub(r.began))}
	var zeros, steady []int64
	for _, clock := range clocks {
		if clock.GetReference() != r.id {
			continue
		}
		zeros = append(zeros, clock.GetZero())
		if clock.GetSteady() != 0 {
			steady = append(steady, clock.GetSteady())
		}
	}
	all := complete && len(zeros) > 0 && len(zeros) == len(clocks)
	if complete && len(zeros) > 0 {
		answer.Majority = agreed(zeros, len(clocks))
		answer.Split = answer.Majority == 0 && all
	}
	if all {
		r.begin(now, answer, steady)
	}
	answer.Steady = r.clock.steadily(now)
	answer.Running = r.latest(clocks)
	return answer
}

// latest returns the furthest running time of all nodes, so that all data groups share one.
func (r *Reference) latest(clocks []*nodev1.ClockReport) int64 {
	c := r.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	c.run(now)
	for _, clock := range clocks {
		c.learn(now, clock.GetRunning())
	}
	return c.running.nanos
}

// begin gives steady time to a leader that started and has none: that of the others, or else a
// majority's clock. Of several it is the least, since log time that is ahead goes on from there.
func (r *Reference) begin(now time.Time, answer *nodev1.ClockReference, steady []int64) {
	at := answer.GetMajority()
	if len(steady) > 0 {
		at = slices.Min(steady)
	}
	if at == 0 {
		return
	}
	r.clock.mu.Lock()
	defer r.clock.mu.Unlock()
	r.clock.begin(now, at+answer.GetElapsed())
}

// agreed returns the median of what clocks say if more than half of all nodes are near
// it, else 0. Where a majority agrees the median is one of it.
func agreed(clocks []int64, nodes int) int64 {
	slices.Sort(clocks)
	median := clocks[(len(clocks)-1)/2]
	near := 0
	for _, clock := range clocks {
		if time.Duration(clock-median).Abs() <= Tolerance {
			near++
		}
	}
	if 2*near <= nodes {
		return 0
	}
	return median
}
