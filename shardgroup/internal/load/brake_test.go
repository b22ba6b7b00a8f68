package load

import (
	"testing"
	"time"
)

// callers simulates clients whose adds take 2 ms and whose queries take 50 ms, each 100 times per second.
type callers struct {
	Brake
	now time.Time
}

// seconds simulates n seconds of traffic. In each second, the given number of calls of one kind take three times as long as usual. It
// returns the last pause that the Brake requested.
func (c *callers) seconds(n int, moving bool, kind Call, slow int) (rest float64) {
	for range n {
		for i := range 100 {
			c.now = c.now.Add(10 * time.Millisecond)
			for call, took := range []time.Duration{Add: 2 * time.Millisecond, Query: 50 * time.Millisecond} {
				if Call(call) == kind && i < slow {
					took *= 3
				}
				c.Took(Call(call), c.now.Add(-took), c.now)
			}
		}
		rest = c.Look(moving)
	}
	return rest
}

func TestBrake(t *testing.T) {
	for _, kind := range []Call{Add, Query} {
		c := &callers{now: time.Unix(1, 0)}
		for _, step := range []struct {
			what          string
			seconds, slow int
			moving        bool
			want          float64
		}{
			{"a move begins with care", 10, 0, false, restFirst},
			{"nobody notices it", 10, 0, true, restLeast},
			{"one slow call of 100 leaves the p99", 10, 1, true, restLeast},
			{"the p99 rises", 1, 3, true, 2 * restLeast},
			{"it stays up", 4, 3, true, restMost},
			{"rests do not help, so it is usual", 30, 3, true, restLeast},
		} {
			if got := c.seconds(step.seconds, step.moving, kind, step.slow); got != step.want {
				t.Errorf("call %d, %s: a rest of %g, want %g", kind, step.what, got, step.want)
			}
		}
		if got := c.Look(true); got != 0 {
			t.Errorf("a rest of %g without clients", got)
		}
	}
}
