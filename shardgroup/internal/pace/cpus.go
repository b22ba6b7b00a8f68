package pace

import (
	"context"
	"os"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/skerrydb/skerry/internal/cgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// This file measures how much more CPU time the node could get.

// CPUs is the recent use of a node's CPUs.
type CPUs struct {
	// Cores is what the node may use, and Used is what it does use.
	Cores, Used float64
	// Waiting is the part of the time in which work waited for a CPU.
	Waiting float64
}

// obtainable returns the cores that the node could use. A process that waits half of the time to get one core cannot
// expect more than two, whatever its limit says. That reveals neighbours that take the cores.
func (c CPUs) obtainable() float64 {
	if c.Waiting*c.Cores <= c.Used {
		return c.Cores
	}
	return c.Used / c.Waiting
}

// scarcity is 0 while the node uses at most half of the CPU time that it could get, and 1 from four fifths on.
func (c CPUs) scarcity() float64 {
	if c.Used == 0 {
		return 0
	}
	return min(1, max(0, c.Used/c.obtainable()-0.5)/0.3)
}

// idle returns the cores that new jobs may count on. A few late timers say little about a quiet node, so it may always
// try a quarter of a core.
func (c CPUs) idle() float64 { return max(0, max(c.obtainable(), min(c.Cores, 0.25))-c.Used) }

const (
	// A node that uses less than quietCPUs is sampled rarely, because each wake-up would add to its cost noticeably.
	busySample, quietSample, quietCPUs = 50 * time.Millisecond, time.Second, 0.03
	// A timer that fires more than lateTimer late shows that the kernel has given the CPU to someone else.
	lateTimer = 10 * time.Millisecond
	// quotaEach is how often the CPU limit is read. It changes when a container is resized.
	quotaEach = 2 * time.Second
)

// Watch measures the node's CPUs until the context ends.
func (p *Pace) Watch(ctx context.Context) {
	runnable := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	c := CPUs{Cores: cores()}
	p.Measured(c)
	sampled := time.Now()
	limitRead := sampled
	total := load.CPUSeconds()
	for pause := busySample; loops.Pause(ctx, pause); {
		passed := time.Since(sampled)
		used := load.CPUSeconds() - total
		sampled = sampled.Add(passed)
		total += used
		metrics.Read(runnable)
		waiting := 0.0
		if runnable[0].Value.Uint64() > 1 || passed > pause+lateTimer {
			waiting = 1
		}
		weight := 1 - decay(1, passed, pressureMemory)
		c.Used += weight * (used/passed.Seconds() - c.Used)
		c.Waiting += weight * (waiting - c.Waiting)
		if sampled.Sub(limitRead) >= quotaEach {
			c.Cores = cores()
			limitRead = sampled
		}
		p.Measured(c)
		pause = busySample
		if c.Used < quietCPUs {
			pause = quietSample
		}
	}
}

func cores() float64 {
	processors := float64(runtime.GOMAXPROCS(0))
	if quota := cgroup.CPUs(os.DirFS("/")); quota > 0 {
		return min(processors, quota)
	}
	return processors
}

// Measured records the use of the node's CPUs.
func (p *Pace) Measured(c CPUs) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cpus = c
}
