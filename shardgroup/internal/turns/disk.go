package turns

import (
	"runtime/metrics"
	"syscall"
	"time"
)

// diskBound detects that running reads are waiting for the disk: the process is idle although all slots are taken.
type diskBound struct {
	processorTime func() time.Duration // returns the CPU time of the process
	wantingCPU    func() int
	begun         time.Time
	used          time.Duration // the process's CPU time as of begun
	extra         int
}

const diskWatch = 10 * time.Millisecond

// more returns how many slots to add to the usual number. It is called while reads are waiting for a slot.
func (d *diskBound) more(now time.Time, usual, most int) int {
	passed := now.Sub(d.begun)
	if passed < diskWatch {
		return d.extra
	}
	used := d.processorTime()
	busy := used - d.used // summed over all CPUs
	switch one := passed * time.Duration(usual); {
	case passed > 10*diskWatch: // no read has waited for a while
		d.extra = 0
	case busy > one*3/4, d.wantingCPU() > usual:
		d.extra /= 2
	case busy < one/2:
		d.extra = min(2*d.extra+1, most)
	}
	d.begun, d.used = now, used
	return d.extra
}

// wantingCPU counts the goroutines that run or could run, including the caller. A process that is throttled, or has busy
// neighbours, uses as little CPU time as one that waits for its disk, but has many of them.
func wantingCPU() int {
	samples := []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err) // Getrusage cannot fail with these arguments
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
