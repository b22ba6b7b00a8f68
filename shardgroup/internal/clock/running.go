package clock

import "time"

// CatchUp limits how fast running time catches up with the wall clock after downtime: it gains at most 1/CatchUp of the elapsed time.
const CatchUp = 100

// running is one node's view of the cluster's running time, which data groups use as their log time. Running time continues from the
// timestamps of those groups' last entries, and pauses while none of the node's data groups has a leader. So neither downtime nor a
// wrong wall clock at startup advances it.
type running struct {
	// nanos is the running time in Unix nanoseconds. It is 0 until the node learns the log time of some data group.
	nanos int64
	// led is the number of the node's data replicas that know a leader.
	led int
	// passed is the total time during which at least one data replica knew a leader, as of the last call of Clock.run.
	passed time.Duration
	at     time.Time
}

// run brings running time up to date. The caller must hold the lock.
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

// learn raises running time to a value that a data group or another node has reached. It ignores times in the future, so that
// one group with a wrong log time does not move all others. The caller must hold the lock.
func (c *Clock) learn(now time.Time, reached int64) {
	c.run(now)
	if reached > c.running.nanos && reached <= max(c.guess(now), c.follow(now))+int64(Tolerance) {
		c.running.nanos = reached
	}
}

// Lag returns how far the log time of data groups is behind the wall clock. Adding the lag to a log time gives a wall clock time of
// the same age: a log time from an hour ago becomes the wall clock time of an hour ago.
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

// LogTimeBefore converts a past wall clock time to a log time. The result is conservative: at that moment, no data group's log time
// was later. If the cluster has been down since then, the result is too early by the length of the downtime.
func (c *Clock) LogTimeBefore(wall int64) int64 {
	caughtUp := max(0, c.Time().UnixNano()-wall) / CatchUp
	return wall - int64(c.Lag()) - caughtUp
}
