package load

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			throttle Throttle
			brake    Brake
		)
		// second lets clients call for a second, and returns the pause after the next piece of 10 ms.
		second := func(latency time.Duration, pressure float64) time.Duration {
			for n := 0; n < 50 && latency > 0; n++ {
				time.Sleep(20 * time.Millisecond)
				brake.Took(Query, time.Now().Add(-latency), time.Now())
			}
			throttle.Look(&brake, false, pressure)
			began := time.Now()
			throttle.Pause(t.Context(), 10*time.Millisecond)
			return time.Since(began)
		}
		for _, step := range []struct {
			name          string
			latency, want time.Duration
			pressure      float64
		}{
			{"no clients", 0, 0, 0},
			{"clients", time.Millisecond, 30 * time.Millisecond, 0},
			{"the scan slows them down", time.Second, 60 * time.Millisecond, 0},
			{"an overload", time.Millisecond, 50 * time.Millisecond, 5},
		} {
			if got := second(step.latency, step.pressure); got != step.want {
				t.Errorf("%s: the pause is %s, want %s", step.name, got, step.want)
			}
		}
	})
}
