package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

// JumpSince measures forward jumps of the wall clock, and ignores jumps that were undone.
func TestJumpsAreMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		off := 365 * day // an offset that exists from the start is not a jump
		c := New(time.Now, func() time.Duration { return off }, func() bool { return true })
		// set changes the clock's offset, and returns the wall clock time a minute later.
		set := func(to time.Duration) int64 {
			off = to
			c.Report()
			time.Sleep(time.Minute)
			return c.Time().UnixNano()
		}
		want := func(what string, since int64, jump time.Duration) {
			t.Helper()
			if got := c.JumpSince(since); got != jump {
				t.Errorf("%s: a jump of %v, want %v", what, got, jump)
			}
		}
		want("at the start", 0, 0)
		right := set(0)
		want("after a step back", right, 0)
		ahead := set(30 * day)
		want("since before the jump", right, 30*day)
		want("since after the jump", ahead, 0)
		set(day)
		want("partly taken back", right, day)
		set(0)
		want("taken back", right, 0)

		set(time.Hour)
		approved := set(time.Hour)
		set(time.Hour - 20*time.Second)
		want("a small step back after an approved jump", approved, 0)
		set(0)

		// Wait until real time is past the time to which the clock jumped earlier. That jump was undone, and must not hide a new jump.
		time.Sleep(40 * day)
		right = set(0)
		for i := range 3 * stepsMax {
			set(time.Duration(i+1) * time.Minute)
		}
		want("many small steps", right, 3*stepsMax*time.Minute)
		if len(c.steps) > stepsMax {
			t.Errorf("%d steps are remembered", len(c.steps))
		}
	})
}
