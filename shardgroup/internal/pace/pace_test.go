package pace

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// node simulates 300 workers with four slots that return to an endless backlog. The node takes their jobs back one
// after the other, at a fixed rate, for which it needs all its CPUs.
type node struct {
	Pace
	capacity float64
	// each is called at every poll.
	each func()
}

// run returns the jobs per second of each group in each period of 30 s, and the longest wait of a report.
func (n *node) run(groups, periods int) (rates [][]float64, longest time.Duration) {
	const workers, slots, interval, period = 300, 4, 5 * time.Second, 30 * time.Second
	type report struct {
		group      uint64
		sent, done time.Time
	}
	var held [workers][]uint64
	var queue []report
	var decisions History
	cpus := CPUs{Cores: n.capacity / 20}
	for range groups {
		rates = append(rates, make([]float64, periods))
	}
	began := time.Now()
	for poll := 0; time.Since(began) < time.Duration(periods)*period; poll++ {
		now := time.Now()
		for ; len(queue) > 0 && !queue[0].done.After(now); queue = queue[1:] {
			longest = max(longest, now.Sub(queue[0].sent))
			n.Delayed(&decisions, now.Sub(queue[0].sent), Poll)
			n.Decided(queue[0].group, Jobs{}, Jobs{Segments: 1})
			rates[queue[0].group][now.Sub(began)/period] += 1 / period.Seconds()
		}
		for _, group := range held[poll%workers] {
			start := now
			if len(queue) > 0 {
				start = queue[len(queue)-1].done
			}
			queue = append(queue, report{group, now, start.Add(time.Duration(float64(time.Second) / n.capacity))})
		}
		busy := float64(min(1, len(queue)))
		cpus.Used += (busy*cpus.Cores - cpus.Used) * (1 - decay(1, interval/workers, pressureMemory))
		n.Measured(cpus)
		if n.each != nil {
			n.each()
		}
		var jobs []uint64
		for group := range uint64(groups) {
			taken := min(slots-len(jobs), n.Allowed(group)[Segments])
			n.Decided(group, Jobs{Segments: taken}, Jobs{})
			jobs = append(jobs, slices.Repeat([]uint64{group}, taken)...)
		}
		held[poll%workers] = jobs
		time.Sleep(interval / workers)
	}
	return rates, longest
}

func simulate(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// This tests the invariant jobs-can-be-taken-back.
func TestPaceSettlesAtTheCapacity(t *testing.T) {
	for _, capacity := range []float64{5, 10, 40, 150} {
		simulate(t, fmt.Sprint(capacity), func(t *testing.T) {
			n := &node{capacity: capacity}
			rates, longest := n.run(1, 10)
			t.Logf("%.1f %s", rates, longest)
			if slices.Min(rates[0][2:]) < 0.97*capacity || longest > 4*time.Second || !n.Limits(0) {
				t.Errorf("the rates are %.1f, a report waited for %s, and the limit shows: %t", rates, longest, n.Limits(0))
			}
		})
	}
	simulate(t, "too few workers", func(t *testing.T) {
		n := &node{capacity: 1000}
		if rates, _ := n.run(1, 3); rates[0][2] < 239 || n.Limits(0) {
			t.Errorf("the rates are %.1f, and the limit shows: %t", rates, n.Limits(0))
		}
	})
}

// Single entries delay the writes of a throttled node, however few jobs it starts.
func TestPaceGrowsDespiteThrottledWrites(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		n := &node{capacity: 10}
		var commits History
		n.each = func() { n.Delayed(&commits, 350*time.Millisecond, Write) }
		if rates, _ := n.run(1, 5); rates[0][4] < 0.9*n.capacity {
			t.Errorf("the rates are %.1f", rates)
		}
	})
}

func TestGroupsShareThePace(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		if rates, _ := (&node{capacity: 30}).run(3, 10); rates[2][9] < 7 {
			t.Errorf("the rates are %.1f", rates)
		}
	})
}

// This tests the invariant compaction-never-starves.
func TestJobsStartAtAnyPressure(t *testing.T) {
	for used, want := range map[float64]float64{0: 0.1, 2: 4} {
		simulate(t, fmt.Sprint(used), func(t *testing.T) {
			n := &node{capacity: 100}
			var commits History
			n.each = func() {
				n.Measured(CPUs{Cores: 2, Used: used})
				n.Delayed(&commits, time.Minute, Write)
			}
			if rates, _ := n.run(1, 4); rates[0][3] < 0.6*want || rates[0][3] > 1.4*want {
				t.Errorf("the rates are %.1f, want %g", rates, want)
			}
		})
	}
}

// This tests the invariant only-a-shortage-limits.
func TestWhichDelaysCount(t *testing.T) {
	for name, test := range map[string]struct {
		cpus CPUs
		slow int
		want float64
	}{
		"a stall of the disk":       {CPUs{Cores: 2, Used: 0.3}, 2, 0},
		"a busy follower":           {CPUs{Cores: 2, Used: 0.3}, 4, 2},
		"a node at its limit":       {CPUs{Cores: 0.3, Used: 0.3}, 1, 2},
		"neighbours take the cores": {CPUs{Cores: 16, Used: 0.3, Waiting: 0.9}, 1, 2},
	} {
		simulate(t, name, func(t *testing.T) {
			var p Pace
			var commits History
			p.Measured(test.cpus)
			for range test.slow {
				p.Delayed(&commits, 2*time.Duration(Write), Write)
			}
			if got := p.Pressure(); got != test.want {
				t.Errorf("the pressure is %g, want %g", got, test.want)
			}
		})
	}
}

func TestMoveOfStreamsOutranksBulkWork(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		var p Pace
		p.Measured(CPUs{Cores: 1, Used: 1})
		pause := func() time.Duration {
			began := time.Now()
			p.Delayed(&History{}, time.Duration(Write), Write)
			p.Yield(t.Context())
			return time.Since(began)
		}
		before := pause()
		p.MovesStreams()
		during := pause()
		time.Sleep(time.Minute)
		if after := pause(); before != bulkPause || during != 16*bulkPause || after != before {
			t.Errorf("the pauses are %s, %s and %s", before, during, after)
		}
	})
}

// A rebalance of a full node spreads a burst of jobs over time, but costs a lone worker none of its slots.
func TestRebalanceSpreadsJobs(t *testing.T) {
	const slots = 16
	var p Pace
	p.Measured(CPUs{Cores: 1, Used: 0.95})
	if at, want := (bucket{}).took(0, slots, p.conditions(time.Now())).tokens, float64(slots); at != want {
		t.Errorf("without a rebalance, the node refunds %v jobs at once, want %v", at, want)
	}
	p.MovesStreams()
	busy := p.conditions(time.Now())
	busy.unit = 0.01
	busy.batch = 1
	b := bucket{}.took(0, slots, busy)
	if b.tokens != 0 {
		t.Errorf("a busy node refunds %v jobs at once", b.tokens)
	}
	assigned := 0
	for range 40 {
		for range 50 {
			b = b.after(100*time.Millisecond, busy)
		}
		assigned = min(slots, int(b.tokens))
		b = b.took(assigned, assigned, busy)
	}
	if assigned != slots {
		t.Errorf("the worker gets %d jobs for its %d slots", assigned, slots)
	}
}
