package shardgroup_test

import (
	"fmt"
	"math/rand/v2"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
)

// simClocks simulates the clocks of three nodes, with offsets, jumps and drift. Real time is the simulation's own time, which no
// node can see.
type simClocks struct {
	random    *rand.Rand
	now       func() time.Time
	nodes     []*simClock
	reference *clock.Reference
}

type simClock struct {
	*clock.Clock
	off, drift time.Duration
	report     *nodev1.ClockReport
}

func newSimClocks(random *rand.Rand, now func() time.Time) *simClocks {
	c := &simClocks{random: random, now: now, nodes: make([]*simClock, 3)}
	for i := range c.nodes {
		c.start(i)
		c.nodes[i].off = time.Duration(random.IntN(2)) * c.near() // the clocks differ slightly, within the tolerance
	}
	c.lead()
	c.beat()
	c.beat()
	return c
}

// start simulates a restart, in which a node loses its clock state.
func (c *simClocks) start(node int) {
	n := &simClock{}
	if before := c.nodes[node]; before != nil {
		n.off, n.drift = before.off, before.drift
	}
	n.Clock = clock.New(c.now, func() time.Duration { return n.off }, func() bool { return false })
	c.nodes[node] = n
}

// lead makes a random node the leader of the directory.
func (c *simClocks) lead() { c.reference = c.nodes[c.random.IntN(len(c.nodes))].Reference() }

// beat simulates one heartbeat of every node.
func (c *simClocks) beat() {
	for _, node := range c.nodes {
		node.report = node.Report()
		var living []*nodev1.ClockReport
		for _, other := range c.nodes {
			if other.report != nil {
				living = append(living, other.report)
			}
		}
		node.Compare(node.Moment(), c.reference.Answer(living, len(living) == len(c.nodes)))
	}
}

// near returns a clock offset that is within the tolerance.
func (c *simClocks) near() time.Duration {
	return time.Duration(c.random.Int64N(int64(clock.Tolerance))) - clock.Tolerance/2
}

// disturb injects a clock fault, and returns its description.
func (c *simClocks) disturb() string {
	i := c.random.IntN(len(c.nodes))
	node, far := c.nodes[i], time.Duration(c.random.IntN(20_000)-10_000)*time.Hour
	switch c.random.IntN(6) {
	case 0:
		node.off = far
	case 1:
		node.off = c.near()
	case 2:
		node.drift = time.Duration(c.random.IntN(200)-100) * time.Millisecond
	case 3:
		for _, each := range c.nodes {
			each.off = far
		}
	case 4:
		for _, each := range c.nodes {
			each.off, each.drift = 0, 0
		}
	case 5:
		c.lead()
	}
	return fmt.Sprintf("the clock of node %d is off by %v and drifts by %v, the others by %v and %v",
		i, node.off, node.drift, c.nodes[(i+1)%3].off, c.nodes[(i+2)%3].off)
}

// pass advances the clocks, with their current drift.
func (c *simClocks) pass() {
	for _, node := range c.nodes {
		node.off += node.drift
	}
	if c.random.IntN(3) == 0 {
		c.beat()
	}
}

// simDurations holds the real times before which leases and tombstone delays must not end, even with wrong clocks.
type simDurations struct {
	// leases has the earliest time at which each job's lease may expire.
	leases map[string]time.Time
	// tombstones has the earliest time at which each tombstone may be handed out.
	tombstones map[string]time.Time
}

// early returns how much time is left until the given due time, so a positive result means that an event came too early. Once any range
// has moved it returns 0, which disables that check. The reason is that a group that receives a range adopts the sender's log time if
// that is later than its own.
func (s *transferSim) early(due time.Time) time.Duration {
	if s.stats.copies > 0 {
		return 0
	}
	return due.Sub(s.now)
}

// hurry is the factor by which log time may run fast while it catches up with the majority's clock.
const hurry = 1 + 1.5/float64(clock.Slew)

func atLeast(d time.Duration) time.Duration {
	return time.Duration(float64(d)/hurry) - time.Millisecond
}

// decided checks a group's compaction decision against real time.
func (s *transferSim) decided(decision *raftlogv1.CompactionDecision) {
	after := func(d time.Duration) time.Time { return s.now.Add(atLeast(d)) }
	for _, lease := range decision.GetRenew() {
		s.real.leases[lease.GetJob().GetName()] = after(s.config.Lease)
	}
	for _, c := range decision.GetComplete() {
		delete(s.real.leases, c.GetJob().GetName())
		if len(c.GetSources()) > 0 {
			s.real.tombstones[c.GetJob().GetName()] = after(s.config.Compaction.TombstoneDelay)
		}
	}
	for _, failure := range decision.GetFail() {
		delete(s.real.leases, failure.GetJob().GetName())
	}
	for _, release := range decision.GetRelease() {
		delete(s.real.leases, release.GetJob().GetName())
	}
	for _, lease := range decision.GetAssign() {
		name := lease.GetJob().GetName()
		if left := s.early(s.real.leases[name]); left > 0 {
			s.failf("job %s was taken from its worker %v early", name, left)
		}
		s.real.leases[name] = after(s.config.Lease)
		s.stats.leases++
	}
	for _, job := range decision.GetCreate() {
		for _, name := range job.GetTombstones() {
			if left := s.early(s.real.tombstones[name]); left > 0 {
				s.failf("tombstone %s was handed out %v early", name, left)
			}
			s.stats.tombstones++
		}
	}
}
