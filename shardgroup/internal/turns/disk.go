package turns

import (
	"syscall"
	"time"
)

// diskBound finds out whether reads that have a turn wait for the disk: then the process is
// idle although all places are taken.
type diskBound struct {
	processorTime func() time.Duration // of the process
	begun         time.Time
	used          time.Duration // until then
	extra         int
}

const diskWatch = 10 * time.Millisecond

// more is how many places there are beside the usual ones. It is asked while reads wait.
func (d *diskBound) more(now time.Time, usual, most int) int {
	passed := now.Sub(d.begun)
	if passed < diskWatch {
		return d.extra
	}
	used := d.processorTime()
	busy := used - d.used // in all processors
	switch one := passed * time.Duration(usual); {
	case passed > 10*diskWatch: // nobody asked for a while
		d.extra = 0
	case busy > one*3/4:
		d.extra /= 2
	case busy < one/2:
		d.extra = min(2*d.extra+1, most)
	}
	d.begun, d.used = now, used
	return d.extra
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err) // there is nothing that could fail
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
