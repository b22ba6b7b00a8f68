// Package clock tells what time it is in a cluster in which clocks may be wrong.
//
//	all wall clocks ─► a majority's ─► verdict: may the node's own decide what is deleted?
//	                        │
//	                        ├─ slowly ─► steady time ─► log time of the directory
//	                        └─ very slowly ─► running time ◄─► log time of the data groups
//
// Steady time and running time pass as the monotonic clock does.
//
// It sends nothing: heartbeats carry what nodes compare. All methods may be called
// concurrently.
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
	// A comparison counts for that long: the directory may be without a leader.
	freshness = time.Minute
	// Answers that take longer say too little about clocks.
	slowest = 2 * time.Second
	// Slew is how slowly steady time follows the majority's clock: by one part in ten of the time
	// that passes. So a jump that lasts seconds leaves no trace.
	Slew = 10
)

// Clock is the time of one node.
type Clock struct {
	// Durations between its answers are right, whatever the wall clock does.
	now func() time.Time
	// What the wall clock is off by.
	off func() time.Duration
	// The cluster has no other node.
	alone   func() bool
	started time.Time

	mu sync.Mutex
	// The directory's leader's reference, and how long ago it began.
	reference uint64
	elapsed   reading
	// What came of the last comparison. If a majority agreed: its clock.
	outcome  outcome
	compared reading
	// The zero value for none yet.
	steady  reading
	running running
	// Steps of the wall clock, the oldest first. There is always one.
	steps []step
}

// reading is what a clock said at a moment, by Clock.now.
type reading struct {
	at    time.Time
	nanos int64
}

// on is what the clock says at another moment, if it goes on as time does.
func (r reading) on(now time.Time) int64 { return r.nanos + int64(now.Sub(r.at)) }

type outcome int

const (
	none     outcome = iota
	majority         // a majority agrees on a time
	split            // none does
	nobody           // the directory's leader compares no clocks, as in the first release
)

// New returns a clock that nobody was compared with yet. Durations between answers of
// now must be right; off is what the wall clock is off by beside that, nil for nothing.
func New(now func() time.Time, off func() time.Duration, alone func() bool) *Clock {
	if off == nil {
		off = func() time.Duration { return 0 }
	}
	c := &Clock{now: now, off: off, alone: alone, started: now()}
	c.steps = []step{{offset: c.offset(c.started)}}
	return c
}

// Moment is for Compare.
func (c *Clock) Moment() time.Time { return c.now() }

func (c *Clock) wall(now time.Time) int64 { return now.UnixNano() + int64(c.off()) }

// Compare takes what the directory's leader answered to a heartbeat that was sent at a
// moment. Half of the round trip is how long the answer took, give or take as much.
func (c *Clock) Compare(sent time.Time, answer *nodev1.ClockReference) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(now) // what was known until now
	c.run(now)
	defer c.learn(now, answer.GetRunning()) // by then the node may know better what time it is
	if answer == nil {
		c.reference, c.outcome, c.compared = 0, nobody, reading{at: now}
		return
	}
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

// begin takes steady time from others, unless there is some.
func (c *Clock) begin(now time.Time, nanos int64) {
	if c.steady.nanos == 0 {
		c.steady = reading{now, nanos}
	}
}

// Report is what the next heartbeat says.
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

// judge holds the wall clock against the last comparison.
func (c *Clock) judge(now time.Time) (nodev1.ClockReport_Verdict, int64) {
	switch {
	case c.alone():
		return nodev1.ClockReport_VERDICT_AGREES, 0
	case c.outcome == none || now.Sub(c.compared.at) > freshness:
		return nodev1.ClockReport_VERDICT_UNSPECIFIED, 0
	case c.outcome == split:
		return nodev1.ClockReport_VERDICT_SPLIT, 0
	case c.outcome == nobody:
		return nodev1.ClockReport_VERDICT_AGREES, 0
	}
	ahead := c.wall(now) - c.compared.on(now)
	if time.Duration(ahead).Abs() > Tolerance {
		return nodev1.ClockReport_VERDICT_WRONG, ahead
	}
	return nodev1.ClockReport_VERDICT_AGREES, ahead
}

// ErrDoubted means that the node's clock must not decide what is deleted.
var ErrDoubted = errors.New("the clock is in doubt")

// Trusted returns the wall clock's time, or ErrDoubted, with what to do, if a majority
// of the living nodes does not agree with it.
func (c *Clock) Trusted() (time.Time, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	verdict, ahead := c.judge(now)
	switch verdict {
	case nodev1.ClockReport_VERDICT_AGREES:
		return time.Unix(0, c.wall(now)), nil
	case nodev1.ClockReport_VERDICT_WRONG:
		return time.Time{}, fmt.Errorf("%w: the clock of this node is %s those of a majority: set it", ErrDoubted, Distance(ahead))
	case nodev1.ClockReport_VERDICT_SPLIT:
		return time.Time{}, fmt.Errorf("%w: no majority of the nodes has clocks within %s: set them", ErrDoubted, Tolerance)
	default:
		return time.Time{}, fmt.Errorf("%w: it was not compared with those of other nodes within %s: the directory must have a leader", ErrDoubted, freshness)
	}
}

// Distance words how far a clock is ahead.
func Distance(ahead int64) string {
	word := "ahead of"
	if ahead < 0 {
		word = "behind"
	}
	return time.Duration(ahead).Abs().Round(time.Second).String() + " " + word
}

// Time is the best guess at the real time: a majority's if it disagrees with the node.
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

// steadily returns steady time, 0 as long as there is none: it begins with what the directory's
// leader says. Only who has nobody to ask begins with what it follows.
func (c *Clock) steadily(now time.Time) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.follow(now)
}

func (c *Clock) follow(now time.Time) int64 {
	goal, known := c.goal(now)
	if c.steady.nanos == 0 {
		if known && (c.outcome == nobody || c.alone()) {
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

// goal is what steady time follows: the clock of a majority, not the node's own. Else log
// time would jump by what two clocks that agree are apart, each time that a group gets
// another leader.
func (c *Clock) goal(now time.Time) (int64, bool) {
	switch verdict, ahead := c.judge(now); verdict {
	case nodev1.ClockReport_VERDICT_AGREES, nodev1.ClockReport_VERDICT_WRONG:
		return c.wall(now) - ahead, true
	default:
		return 0, false
	}
}
