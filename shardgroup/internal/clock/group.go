package clock

import "time"

// Group provides a group's log time, which is stamped on its Raft entries and used for planning. In the directory, whose timestamps people read, log time
// follows steady time: the majority's wall clock without its jumps. In a data group it follows running time, which also pauses during downtime. If the group's
// last entry has a later timestamp than the time being followed, log time continues from that timestamp.
type Group struct {
	clock     *Clock
	directory bool

	// The mutex of the Clock guards the remaining fields.

	// led is true while the replica knows a leader.
	led bool
	// founding is true for the initial groups of a new cluster. Only they may start running time from the wall clock.
	founding bool
	// wasLed is true if the replica has ever lost a leader, and lag is the value of Clock.Lag when that last happened.
	wasLed bool
	lag    time.Duration
	// nanos is the log time that was last computed, and passed is the time between the Clock's start and that computation. For a data group, passed counts
	// only the time during which some data replica of the node knew a leader.
	nanos  int64
	passed time.Duration
}

// Group returns the clock of a data group whose log time is not known yet.
func (c *Clock) Group() *Group { return &Group{clock: c} }

// Directory returns the clock of the directory.
func (c *Clock) Directory() *Group { return &Group{clock: c, directory: true} }

// Led records whether the replica knows a leader. It must be called with false when the replica stops.
func (g *Group) Led(led bool) {
	c := g.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.directory || g.led == led {
		return
	}
	now := c.now()
	c.run(now)
	g.led = led
	if led {
		c.running.led++
	} else {
		c.running.led--
		g.wasLed, g.lag = true, c.lag(now)
	}
}

// Lag returns how far the group's log time was behind the wall clock when the replica last knew a leader. Unlike Clock.Lag, it does
// not grow while the replica has no leader. The second result is false if the replica has had no leader since it started.
func (g *Group) Lag() (lag time.Duration, known bool) {
	c := g.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.led {
		return c.lag(c.now()), true
	}
	return g.lag, g.wasLed
}

// Applied records the log time that the local replica has applied.
func (g *Group) Applied(logTime int64) {
	g.clock.mu.Lock()
	defer g.clock.mu.Unlock()
	g.advance(g.clock.now(), logTime)
}

// Found marks the group as one of the initial groups of a new cluster.
func (g *Group) Found() {
	g.clock.mu.Lock()
	defer g.clock.mu.Unlock()
	g.founding = true
}

// Now returns the log time for a new entry. For an empty group that was added to the cluster later, it returns 0 until the node learns
// the running time. If such a group started from the wall clock, it would move the log time of all other groups forward.
func (g *Group) Now() time.Time {
	c := g.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	at := g.advance(now, 0)
	if at != 0 || !g.founding && !g.directory {
		return time.Unix(0, at)
	}
	at = c.follow(now)
	if at == 0 { // the node has not compared clocks yet
		at = c.guess(now)
	}
	return time.Unix(0, at)
}

func (g *Group) advance(now time.Time, applied int64) int64 {
	c := g.clock
	var at int64
	var passed time.Duration
	if g.directory {
		at, passed = c.follow(now), now.Sub(c.started)
	} else {
		c.learn(now, applied)
		at, passed = c.running.nanos, c.running.passed
	}
	at = max(at, applied)
	if g.nanos != 0 {
		at = max(at, g.nanos+int64(max(0, passed-g.passed)))
	}
	g.nanos, g.passed = at, passed
	return at
}
