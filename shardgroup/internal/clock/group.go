package clock

import "time"

// Group continues the log time of a group: what entries are stamped with, and what is planned by. It is running time for
// a data group, and steady time for the directory, whose records show people when something happened. If the last entry
// is ahead of that, log time continues from the entry.
type Group struct {
	clock     *Clock
	directory bool

	// The clock's lock guards the rest.

	// The replica knows a leader.
	led bool
	// The group is one of a new cluster's first, so it may start running time.
	founding bool
	// Whether the replica has ever lost a leader, and the clock's lag when it last did.
	wasLed bool
	lag    time.Duration
	// The last result, and how much time had counted by then.
	nanos  int64
	passed time.Duration
}

// Group returns the clock of a data group of which nothing is known yet.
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

// Lag returns how far the group's log time was behind the wall clock when the replica last knew a leader. The clock's
// present lag would also count the time since. It is not known if the replica has had no leader since it started.
func (g *Group) Lag() (lag time.Duration, known bool) {
	c := g.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.led {
		return c.lag(c.now()), true
	}
	return g.lag, g.wasLed
}

// Applied takes log time as the local replica has it.
func (g *Group) Applied(logTime int64) {
	g.clock.mu.Lock()
	defer g.clock.mu.Unlock()
	g.advance(g.clock.now(), logTime)
}

// Found records that the group is one of those with which the cluster is created.
func (g *Group) Found() {
	g.clock.mu.Lock()
	defer g.clock.mu.Unlock()
	g.founding = true
}

// Now returns log time as an entry would make it now. That is 0 for a group that was added later and is still empty,
// until the node learns the running time. If such a group started from the wall clock, all others would follow it there.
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
