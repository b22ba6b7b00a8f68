package disk

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"
)

// watcher determines the status of one directory's disk. Only the goroutine of watcher.run uses its fields, and it never touches the disk.
type watcher struct {
	*Watchdog
	directory string
	status    Status
	// noSpace is true if the last probe failed for lack of space, regardless of the free space that the file system reports.
	noSpace bool
	// noInodes is true if the last free space check found too few inodes.
	noInodes bool
	// counted is the space level (Normal, Low or Full) according to the file system's free space alone, ignoring noSpace.
	counted        Level
	spaceFailed    bool
	scarceLoggedAt time.Time
	// judged is closed once both the first probe and the first free space check have completed.
	wasProbed, wasMeasured bool
	judged                 chan struct{}
	// syncs collects the sync times since the last tick. lasting derives the sustained sync time from them.
	syncs   *syncs
	lasting lasting
	// delays derives the sustained wait for a CPU from how late the ticks arrive.
	delays lasting
	// late is true while the running probe has taken longer than SlowAfter.
	late bool
}

// scarceLog is the minimum time between log lines about probes that could not run.
const scarceLog = 30 * time.Second

// answer is the result of a probe or of a free space check.
type answer struct {
	free, total uint64
	took        time.Duration
	err         error
}

// run starts a probe and a free space check at each tick, unless the previous one is still running. It updates the status from
// their results, and when a probe is overdue.
func (w *watcher) run(ctx context.Context) {
	// The channels are buffered, because a result may arrive after run has returned.
	probed, measured := make(chan answer, 1), make(chan answer, 1)
	probing, measuring := false, false
	var began time.Time // start of the last probe
	slow, stalled := time.NewTimer(w.options.SlowAfter), time.NewTimer(w.options.StallAfter)
	defer slow.Stop()
	defer stalled.Stop()
	ask := func() {
		if !probing {
			probing, began = true, time.Now()
			slow.Reset(w.options.SlowAfter)
			stalled.Reset(w.options.StallAfter)
			w.ask(probed, func() answer { return answer{err: w.options.FS.Probe(w.directory)} })
		}
		if !measuring {
			measuring = true
			w.ask(measured, func() (found answer) {
				found.free, found.total, found.err = w.options.FS.Space(w.directory)
				return found
			})
		}
	}
	ticker := time.NewTicker(w.options.Interval)
	defer ticker.Stop()
	ask()
	for {
		select {
		case <-ctx.Done():
			return
		case due := <-ticker.C:
			w.delays.add(time.Since(due))
			if probing {
				w.tick(time.Since(began))
			} else {
				w.tick(0)
			}
			ask()
		case found := <-probed:
			probing = false
			slow.Stop()
			stalled.Stop()
			w.probed(found)
			w.signalReady(true, w.wasMeasured)
		case found := <-measured:
			measuring = false
			w.measured(found)
			w.signalReady(w.wasProbed, true)
		case <-slow.C:
			w.hangs(Slow, w.options.SlowAfter)
		case <-stalled.C:
			w.hangs(Stalled, w.options.StallAfter)
		}
	}
}

// signalReady releases the callers of Await once both first results have arrived.
func (w *watcher) signalReady(probed, measured bool) {
	if first := !w.wasProbed || !w.wasMeasured; first && probed && measured {
		close(w.judged)
	}
	w.wasProbed, w.wasMeasured = probed, measured
}

// ask runs a file system call in its own goroutine, because the call may hang.
func (w *watcher) ask(to chan<- answer, do func() answer) {
	w.asked.Go(func() {
		begin := time.Now()
		found := do()
		found.took = time.Since(begin)
		to <- found
	})
}

// tick updates the sustained sync time from the syncs of the last interval. If no sync completed in that interval, tick uses the age
// of the running probe instead, which is a lower bound of the sync time. The argument is that age, or 0 if no probe is running.
func (w *watcher) tick(probing time.Duration) {
	mean, some := w.syncs.take()
	switch {
	case some:
		w.lasting.add(mean)
	case probing > 0:
		w.lasting.add(probing)
	}
	w.status.Delay = w.delays.worst()
	w.status.Sync = w.sustained()
	switch {
	case w.late:
		w.status.Sync = max(w.status.Sync, probing)
	case w.status.State != Failed:
		w.enter(w.working(), nil)
	}
	w.publish(w.directory, w.status)
}

// sustained returns the sustained sync time. A process that waits long for a CPU is as slow as one with a slow disk.
func (w *watcher) sustained() time.Duration { return max(w.lasting.worst(), w.delays.worst()) }

// working returns the state of a disk whose probes succeed: Slow or Healthy.
func (w *watcher) working() State {
	if w.sustained() >= slowSync {
		return Slow
	}
	return Healthy
}

func (w *watcher) probed(found answer) {
	w.late, w.status.Sync = false, w.sustained()
	if found.err == nil {
		w.syncs.add(found.took)
	}
	w.metrics.probes.WithLabelValues(w.directory).Observe(found.took.Seconds())
	if !scarce(found.err) {
		w.noSpace = errors.Is(found.err, syscall.ENOSPC) || errors.Is(found.err, syscall.EDQUOT)
	}
	if found.err != nil {
		w.metrics.failures.WithLabelValues(w.directory, "probe").Inc()
	}
	switch {
	case scarce(found.err):
		// This error says nothing about the disk, so a Failed disk stays Failed. Any other state is recomputed, because the probe
		// has ended and is no longer overdue.
		w.logScarce(found.err)
		if w.status.State != Failed {
			w.enter(w.working(), nil)
		}
	case found.err != nil && !w.noSpace:
		w.enter(Failed, found.err)
	default:
		w.enter(w.working(), nil)
	}
	w.judgeSpace()
}

// scarce reports whether an error means a lack of file descriptors, memory or the like, and not a disk problem.
func scarce(err error) bool {
	lacks := []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EINTR, syscall.EAGAIN}
	return slices.ContainsFunc(lacks, func(lack error) bool { return errors.Is(err, lack) })
}

// logScarce logs, at a limited rate, that a probe could not run.
func (w *watcher) logScarce(err error) {
	if now := time.Now(); w.scarceLoggedAt.IsZero() || now.Sub(w.scarceLoggedAt) >= scarceLog {
		w.scarceLoggedAt = now
		w.log.Error("the disk cannot be probed because the process lacks resources: raise the limit of open files, or free memory",
			zap.String("directory", w.directory), zap.Error(err))
	}
}

// hangs is called when a running probe is overdue. A Failed disk does not change to Slow, but it does change to Stalled.
func (w *watcher) hangs(state State, after time.Duration) {
	w.late, w.status.Sync = true, max(w.status.Sync, after)
	if state == Slow && w.status.State == Failed {
		return
	}
	w.enter(state, nil)
	w.publish(w.directory, w.status)
}

func (w *watcher) enter(state State, err error) {
	if w.status.State != state {
		w.status.State, w.status.Since = state, time.Now()
	}
	w.status.Err = err
}

func (w *watcher) measured(found answer) {
	if found.err == nil || errors.Is(found.err, errNoInodes) {
		w.noInodes = found.err != nil
		w.status.FreeBytes, w.status.TotalBytes = found.free, found.total
		w.counted = w.options.level(w.counted, found.free, found.total)
		w.spaceFailed = false
		w.judgeSpace()
		return
	}
	// Keep the last known values. If the disk is gone, its probes fail.
	if errors.Is(found.err, errors.ErrUnsupported) {
		return
	}
	w.metrics.failures.WithLabelValues(w.directory, "space").Inc()
	if !w.spaceFailed {
		w.log.Error("cannot read the free space of the disk", zap.String("directory", w.directory), zap.Error(found.err))
	}
	w.spaceFailed = true
}

func (w *watcher) judgeSpace() {
	w.status.Level = w.counted
	w.status.Exhausted = (w.noSpace || w.noInodes) && w.counted != Full
	if w.status.Exhausted {
		w.status.Level = Full
	}
	w.publish(w.directory, w.status)
}
