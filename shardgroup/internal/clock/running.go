package clock

import "time"

// CatchUp is how slowly running time makes up for a stop: by one part in a hundred of the time that passes.
const CatchUp = 100

// running is the cluster's running time as one node knows it. Data groups use it as their log time. It continues from
// their last entries, and stands still while none of the node's data groups has a leader. So neither a stop nor the
// wall clock at a start moves it.
type running struct {
	// Unix nanoseconds; 0 until the node learns of a log time.
	nanos int64
	// Data replicas of the node that know a leader.
	led int
	// The sum of all time in which led was not 0, up to the moment at.
	passed time.Duration
	at     time.Time
}

// run brings running time up to date. The lock is held.
func (c *Clock) run(now time.Time) {
	r := &c.running
	passed := now.Sub(r.at)
	if passed <= 0 {
		return
	}
	r.at = now
	if r.led == 0 {
		return
	}
	r.passed += passed
	if r.nanos == 0 {
		return
	}
	r.nanos += int64(passed)
	if goal, known := c.goal(now); known {
		r.nanos += min(max(goal-r.nanos, 0), int64(passed/CatchUp))
	}
}

// learn raises running time to what a data group or another node has reached. It ignores times in the future, so that
// one group with a wrong log time does not move all others. The lock is held.
func (c *Clock) learn(now time.Time, reached int64) {
	c.run(now)
	if reached > c.running.nanos && reached <= max(c.guess(now), c.follow(now))+int64(Tolerance) {
		c.running.nanos = reached
	}
}

// Lag returns how far the log time of data groups is behind the wall clock. A moment of log time plus the lag is a
// moment that is as long ago by the wall clock.
func (c *Clock) Lag() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lag(c.now())
}

func (c *Clock) lag(now time.Time) time.Duration {
	c.run(now)
	if c.running.nanos == 0 {
		return 0
	}
	return time.Duration(max(0, c.guess(now)-c.running.nanos))
}

// LogTimeBefore returns a log time that no data group had passed at a past moment of the wall clock. If the cluster has
// been down since, the result is too early by that long.
func (c *Clock) LogTimeBefore(wall int64) int64 {
	caughtUp := max(0, c.Time().UnixNano()-wall) / CatchUp
	return wall - int64(c.Lag()) - caughtUp
}
