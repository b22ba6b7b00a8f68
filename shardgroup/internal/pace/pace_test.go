package pace

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// node simulates 300 workers with four slots that return to an endless backlog. The node takes their jobs back one
// after the other, at a fixed rate.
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
	for range groups {
		rates = append(rates, make([]float64, periods))
	}
	began := time.Now()
	for poll := 0; time.Since(began) < time.Duration(periods)*period; poll++ {
		now := time.Now()
		for ; len(queue) > 0 && !queue[0].done.After(now); queue = queue[1:] {
			longest = max(longest, now.Sub(queue[0].sent))
			n.Delayed(now.Sub(queue[0].sent), Poll)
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
		var jobs []uint64
		for group := range uint64(groups) {
			taken := min(slots-len(jobs), n.Allowed(group)[Segments])
			n.Decided(group, Jobs{Segments: taken}, Jobs{})
			jobs = append(jobs, slices.Repeat([]uint64{group}, taken)...)
		}
		held[poll%workers] = jobs
		if n.each != nil {
			n.each()
		}
		time.Sleep(interval / workers)
	}
	return rates, longest
}

func simulate(t *testing.T, name string, test func(*testing.T)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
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

func TestGroupsShareThePace(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		if rates, _ := (&node{capacity: 30}).run(3, 10); rates[2][9] < 7 {
			t.Errorf("the rates are %.1f", rates)
		}
	})
}

// This tests the invariant compaction-never-starves.
func TestPaceFollowsArrivalsAtAnyPressure(t *testing.T) {
	// Two segments at each poll are work for six jobs a second. A flood earns only the starting rate.
	for segments, want := range map[int]float64{2: 3, 100: 4} {
		simulate(t, fmt.Sprint(segments), func(t *testing.T) {
			n := &node{capacity: 100}
			n.each = func() {
				n.Delayed(time.Minute, Write)
				n.Queued(0, Segments, segments)
			}
			if rates, _ := n.run(1, 3); rates[0][2] < 0.9*want || rates[0][2] > 1.1*want {
				t.Errorf("the rates are %.1f, want %g", rates, want)
			}
		})
	}
}

func TestMoveOfStreamsOutranksBulkWork(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		var p Pace
		pause := func() time.Duration {
			began := time.Now()
			p.Delayed(time.Duration(Write), Write)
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
