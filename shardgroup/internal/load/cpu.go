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
		}
	}
	c.total = total
	c.at = now
	return c.report
}

// CPUSeconds returns the CPU time that the process has used.
func CPUSeconds() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // It fails only for invalid arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
