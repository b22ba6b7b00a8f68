package usage

import "golang.org/x/sys/unix"

// cpuClock reads the CPU clock of a process. The clock counts nanoseconds, whereas the 10 ms ticks of /proc are too coarse for a
// hundred queries.
func cpuClock(pid int) (seconds float64, ok bool) {
	const schedulerClock = 2 // the clock's ID is built as in clock_getcpuclockid(3)
	var now unix.Timespec
	if pid < 1 || unix.ClockGettime(int32(^pid<<3|schedulerClock), &now) != nil {
		return 0, false
	}
	return float64(now.Nano()) / 1e9, true
}
