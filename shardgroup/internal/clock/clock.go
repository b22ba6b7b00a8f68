// Package clock keeps time in a cluster whose wall clocks may be wrong.
//
//	all wall clocks ─► majority's clock ─► verdict: may the node's own clock decide on deletions?
//	                          │
//	                          ├─ slowly ─► steady time ─► log time of the directory
//	                          └─ very slowly ─► running time ◄─► log time of the data groups
//
// Steady time and running time both advance with the monotonic clock, so they do not follow jumps of the wall clock. Running time also
// pauses while no data group has a leader.
//
// The package sends no messages: heartbeats carry the readings that nodes compare. All methods may be called concurrently.
package clock

import (
	"errors"
	"fmt"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// Tolerance is how far two clocks may be apart and still agree.
	Tolerance = 10 * time.Second
	// freshness is how long a clock comparison stays valid. It is long enough to cover periods in which the directory has no leader.
	freshness = time.Minute
	// slowest is the longest round trip that a heartbeat may take and still be used to compare clocks. A longer one is too imprecise.
	slowest = 2 * time.Second
	// Slew limits how fast steady time is corrected towards the majority's clock: by at most 1/Slew of the elapsed time. So a clock
	// jump that lasts only seconds has almost no effect.
	Slew = 10
)

// Clock is the time of one node.
type Clock struct {
	// now returns the current time. Differences between its results are accurate even if the wall clock jumps.
	now func() time.Time
	// off returns an offset that tests add to the wall clock.
	off func() time.Duration
	// alone reports whether the cluster has no other node.
	alone   func() bool
	started time.Time

	mu sync.Mutex
	// reference is the id of the directory leader's Reference, and elapsed is the time since that Reference was created.
	reference uint64
	elapsed   reading
	outcome   outcome
	// compared is the majority's time in the last comparison, if a majority agreed.
	compared reading
	// steady is a clock that follows the majority's wall clock slowly, without jumps ("steady time"). It is zero until it is first set.
	steady  reading
	running running
	// steps lists the jumps of the wall clock, oldest first. It is never empty.
	steps []step
}

// reading is the value that some clock had at one moment. That moment is measured with Clock.now.
type reading struct {
	at    time.Time
	nanos int64
}

// on extrapolates the reading to another moment.
func (r reading) on(now time.Time) int64 { return r.nanos + int64(now.Sub(r.at)) }

type outcome int

const (
	none     outcome = iota
	majority         // a majority agrees on a time
	split            // no majority agrees on a time
)

// New returns a clock that has not been compared with other nodes yet. now must measure elapsed time accurately. off, which may be nil, returns an offset that
// is added to the wall clock.
func New(now func() time.Time, off func() time.Duration, alone func() bool) *Clock {
	if off == nil {
		off = func() time.Duration { return 0 }
	}
	c := &Clock{now: now, off: off, alone: alone, started: now()}
	c.steps = []step{{offset: c.offset(c.started)}}
	return c
}

// Moment returns the current time, to be passed to Compare as the send time of a heartbeat.
func (c *Clock) Moment() time.Time { return c.now() }

func (c *Clock) wall(now time.Time) int64 { return now.UnixNano() + int64(c.off()) }

// Compare processes the clock reference in the response to a heartbeat that was sent at the given time. The response is assumed to
// have taken half of the round trip, so the error is at most half of the round trip.
func (c *Clock) Compare(sent time.Time, answer *nodev1.ClockReference) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(now) // advance steady time using the previous comparison
	c.run(now)
	defer c.learn(now, answer.GetRunning()) // deferred, so that learn sees the result of the current clock comparison
	if now.Sub(sent) > slowest {
		return
	}
	travel := int64(now.Sub(sent) / 2)
	c.reference, c.elapsed = answer.GetId(), reading{now, answer.GetElapsed() + travel}
	switch {
	case answer.GetSplit():
		c.outcome, c.compared = split, reading{at: now}
	case answer.GetMajority() != 0:
		c.outcome, c.compared = majority, reading{now, answer.GetMajority() + c.elapsed.nanos}
	}
	if answer.GetSteady() != 0 {
		c.begin(now, answer.GetSteady()+travel)
	}
}

// begin initializes steady time, unless it is already set.
func (c *Clock) begin(now time.Time, nanos int64) {
	if c.steady.nanos == 0 {
		c.steady = reading{now, nanos}
	}
}

// Report returns the clock's state for the next heartbeat.
func (c *Clock) Report() *nodev1.ClockReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	c.run(now)
	c.noticeStep(now)
	report := &nodev1.ClockReport{Reference: c.reference, Running: c.running.nanos}
	if elapsed := c.elapsed.on(now); c.reference != 0 {
		report.Zero = c.wall(now) - elapsed
		if steady := c.follow(now); steady != 0 {
			report.Steady = steady - elapsed
		}
	}
	report.Verdict, report.Ahead = c.judge(now)
	return report
}

// judge checks the wall clock against the last comparison. It returns the verdict, and how far the clock is ahead.
func (c *Clock) judge(now time.Time) (nodev1.ClockReport_Verdict, int64) {
	switch {
	case c.alone():
		return nodev1.ClockReport_VERDICT_AGREES, 0
	case c.outcome == none || now.Sub(c.compared.at) > freshness:
		return nodev1.ClockReport_VERDICT_UNSPECIFIED, 0
	case c.outcome == split:
		return nodev1.ClockReport_VERDICT_SPLIT, 0
	}
	ahead := c.wall(now) - c.compared.on(now)
	if time.Duration(ahead).Abs() > Tolerance {
		return nodev1.ClockReport_VERDICT_WRONG, ahead
	}
	return nodev1.ClockReport_VERDICT_AGREES, ahead
}

// ErrDoubted means that the node's clock is not trusted, so it must not be used to decide on deletions.
var ErrDoubted = errors.New("the clock is not trusted")

// Trusted returns the wall clock time if a majority of the live nodes agrees with it. Otherwise it returns ErrDoubted with
// advice.
func (c *Clock) Trusted() (time.Time, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	verdict, ahead := c.judge(now)
	switch verdict {
	case nodev1.ClockReport_VERDICT_AGREES:
		return time.Unix(0, c.wall(now)), nil
	case nodev1.ClockReport_VERDICT_WRONG:
		return time.Time{}, fmt.Errorf("%w: the clock of this node is %s the majority of nodes: correct it", ErrDoubted, Distance(ahead))
	case nodev1.ClockReport_VERDICT_SPLIT:
		return time.Time{}, fmt.Errorf("%w: no majority of the nodes has clocks within %s of each other: synchronize them", ErrDoubted, Tolerance)
	default:
		return time.Time{}, fmt.Errorf("%w: it was not compared with other nodes' clocks in the last %s: check that the directory group has a leader",
			ErrDoubted, freshness)
	}
}

// Distance formats a clock offset for messages, such as "5s ahead of" or "5s behind".
func Distance(ahead int64) string {
	word := "ahead of"
	if ahead < 0 {
		word = "behind"
	}
	return time.Duration(ahead).Abs().Round(time.Second).String() + " " + word
}

// Time returns the best estimate of the real time: the node's wall clock, or the majority's if the two disagree.
func (c *Clock) Time() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Unix(0, c.guess(c.now()))
}

func (c *Clock) guess(now time.Time) int64 {
	if verdict, _ := c.judge(now); verdict == nodev1.ClockReport_VERDICT_WRONG {
		return c.compared.on(now)
	}
	return c.wall(now)
}

// steadily returns steady time, or 0 if there is none yet. A node gets its first steady time from the directory's leader. It
// starts from its own clock only if there is no node to compare with.
func (c *Clock) steadily(now time.Time) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.follow(now)
}

func (c *Clock) follow(now time.Time) int64 {
	goal, known := c.goal(now)
	if c.steady.nanos == 0 {
		if known && c.alone() {
			c.begin(now, goal)
		}
		return c.steady.nanos
	}
	passed := int64(now.Sub(c.steady.at))
	if passed <= 0 {
		return c.steady.nanos
	}
	next := c.steady.nanos + passed
	if known {
		next += min(max(goal-next, -passed/Slew), passed/Slew)
	}
	c.steady = reading{now, next}
	return next
}

// goal returns the time towards which steady time is corrected: the majority's clock. If each node used its own clock instead, every
// change of leader would make log time jump by the clock skew between the old and the new leader.
func (c *Clock) goal(now time.Time) (int64, bool) {
	switch verdict, ahead := c.judge(now); verdict {
	case nodev1.ClockReport_VERDICT_AGREES, nodev1.ClockReport_VERDICT_WRONG:
		return c.wall(now) - ahead, true
	default:
		return 0, false
	}
}
