package clock

import (
	"math/rand/v2"
	"slices"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Reference is a moment that the directory's leader picks for comparing clocks. Each node reports what its wall clock showed at
// that moment. The leader's own wall clock has no special weight.
type Reference struct {
	clock *Clock
	id    uint64
	began time.Time
}

// Reference returns a new Reference for the current moment.
func (c *Clock) Reference() *Reference {
	return &Reference{clock: c, id: rand.Uint64() | 1, began: c.now()}
}

// Answer returns the clock part of a heartbeat response, given the last clock reports of all live nodes. The parameter complete says
// whether every live node has had time to report.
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

// latest returns the highest running time of any node, so that all data groups use the same running time.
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

// begin initializes steady time on a leader that has none yet. It takes the lowest steady time of the other nodes, or the majority's
// clock if they have none. A low value is safe, because a group whose log time is ahead continues from its own last entry.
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

// agreed returns the median of the clocks if more than half of all nodes are within Tolerance of it, and otherwise 0. If a
// majority agrees, the median always belongs to that majority.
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
