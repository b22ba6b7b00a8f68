package load

import (
	"testing"
	"time"
)

func TestCPULimitMustLast(t *testing.T) {
	limit, r := &cpuLimit{}, limitReading{at: time.Now()}
	for _, step := range []struct {
		name               string
		seconds, throttled int64
		quota, busy        float64
		want               uint32
	}{
		{"short peaks", 60, 5, 1, 0.9, 0},
		{"another program", 60, 10, 1, 0.1, 0},
		{"a burst", 9, 10, 1, 1, 0},
		{"a lasting load", 1, 9, 1, 1, 90},
		{"the load has left", 120, 0, 1, 0.1, 90},
		{"long after", 1, 0, 1, 0.1, 0},
		{"again", 10, 10, 1, 1, 100},
		{"a higher limit", 1, 0, 2, 1, 0},
	} {
		var got uint32
		for range step.seconds {
			r = limitReading{r.at.Add(time.Second), step.quota, step.busy, r.periods + 10, r.throttled + step.throttled}
			got = limit.judge(r)
		}
		if got != step.want {
			t.Errorf("%s: got %d, want %d", step.name, got, step.want)
		}
	}
}
