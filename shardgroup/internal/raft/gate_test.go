package raft

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4"
)

// After some earlier rounds of given durations, reads arrive a millisecond apart: at the first group, the second, and the first.
func TestOnlySlowRoundsStartTogether(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		earlier []time.Duration
		starts  []time.Duration
	}{
		"fast rounds":  {slices.Repeat([]time.Duration{7 * ms}, 100), []time.Duration{0, ms, 2 * ms}},
		"one election": {[]time.Duration{time.Second}, []time.Duration{0, ms, 2 * ms}},
		"slow rounds":  {slices.Repeat([]time.Duration{time.Second}, 200), []time.Duration{10 * ms, 10 * ms}},
		"fast again":   {append(slices.Repeat([]time.Duration{time.Second}, 200), make([]time.Duration, 15)...), []time.Duration{0, ms, 2 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var starts []time.Duration
				var began time.Time
				var takes time.Duration
				ask := func(int) (*dragonboat.RequestState, error) {
					mu.Lock()
					starts = append(starts, time.Since(began).Round(ms))
					mu.Unlock()
					time.Sleep(takes) // in simulated time
					return nil, nil
				}
				shared := new(gate)
				groups := []*barrier{{ask: ask, gate: shared}, {ask: ask, gate: shared}}
				for _, takes = range test.earlier {
					<-groups[0].join().ended
				}
				starts, began, takes = nil, time.Now(), 0
				for i := range 3 {
					groups[i%2].join()
					time.Sleep(ms)
				}
				groups[0].drain()
				groups[1].drain()
				if !slices.Equal(starts, test.starts) {
					t.Errorf("rounds started after %v, want %v", starts, test.starts)
				}
			})
		})
	}
}
