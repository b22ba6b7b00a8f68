package load

import (
	"math"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/skerrydb/skerry/internal/cgroup"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// cpuEach is the shortest time between two readings of the CPU usage. The quota is read each time too, because it can change.
const cpuEach = 2 * time.Second

// CPU keeps a moving average of the process's CPU usage. The zero value is ready to use, also concurrently.
type CPU struct {
	mu sync.Mutex
	// total is the process's CPU time at the last reading, which was at the time at.
	total float64
	at    time.Time
	// used is the CPU time of a period of the given seconds. Both decay at the same rate as a Meter's sums.
	used, seconds float64
	report        *nodev1.CPUReport
	limit         cpuLimit
}

// Report returns the cores that the process may use, and its usage averaged over a window. It returns nil until it has two readings.
func (c *CPU) Report(now time.Time, window time.Duration) *nodev1.CPUReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	passed := now.Sub(c.at)
	if passed < cpuEach {
		return c.report
	}
	total := CPUSeconds()
	if !c.at.IsZero() {
		left := math.Exp(-passed.Seconds() / window.Seconds())
		c.used = left*c.used + total - c.total
		c.seconds = left*c.seconds + passed.Seconds()
		c.report = &nodev1.CPUReport{Cores: float64(runtime.GOMAXPROCS(0)), Busy: c.used / c.seconds}
		if quota := cgroup.CPUs(os.DirFS("/")); quota > 0 {
			c.report.Cores = min(c.report.Cores, quota)
			r := limitReading{at: now, quota: quota, busy: (total - c.total) / passed.Seconds()}
			r.periods, r.throttled = cgroup.Throttling(os.DirFS("/"))
			c.report.Throttled = c.limit.judge(r)
		}
	}
	c.total = total
	c.at = now
	return c.report
}

const (
	// A process is at its limit if it is throttled in throttledFrom percent of the periods, for throttledFor. That is
	// remembered for throttledMemory, because the load leaves with the node's leaders, and would return with them.
	throttledFrom                 = 75
	throttledFor, throttledMemory = 10 * time.Second, 2 * time.Minute
)

// limitReading has a control group's quota and counters, and the cores that this process has used since the last reading.
type limitReading struct {
	at                 time.Time
	quota, busy        float64
	periods, throttled int64
}

// cpuLimit judges whether the process stays at its quota.
type cpuLimit struct {
	last limitReading
	// free is when the process was last below its limit. limited is when it last counted as at its limit, with percent.
	free, limited time.Time
	percent       uint32
}

// judge returns the percentage of throttled periods if the process has lately stayed at its limit, and otherwise 0.
func (l *cpuLimit) judge(r limitReading) uint32 {
	percent := 100 * (r.throttled - l.last.throttled) / max(1, r.periods-l.last.periods)
	switch {
	case r.quota != l.last.quota:
		*l = cpuLimit{free: r.at}
	case percent < throttledFrom, r.busy < r.quota/2: // Other programs may use up a quota that is shared.
		l.free = r.at
	case r.at.Sub(l.free) >= throttledFor:
		l.limited = r.at
		l.percent = uint32(min(percent, 100))
	}
	l.last = r
	if r.at.Sub(l.limited) > throttledMemory {
		return 0
	}
	return l.percent
}

// CPUSeconds returns the CPU time that the process has used.
func CPUSeconds() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // It fails only for invalid arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
