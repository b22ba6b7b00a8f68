package doctor

import (
	"fmt"

	"github.com/skerrydb/skerry/internal/findingcode"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// crashingWorkers reports the compaction-workers that get less work because they keep crashing.
func (d *diagnosis) crashingWorkers() {
	for _, n := range d.live() {
		if workers := n.Report.GetCrashingWorkers(); len(workers) > 0 {
			d.findings = append(d.findings, crashesFinding(workers[0], len(workers)-1))
		}
	}
}

// crashesFinding describes the worker with the lowest limit.
func crashesFinding(worker *nodev1.CrashingWorker, others int) *nodev1.Finding {
	history := worker.GetHistory()
	f := &nodev1.Finding{
		Severity: warning, Code: findingcode.WorkersCrashing, Subject: "compaction",
		Cause: fmt.Sprintf("the compaction-worker at %s has crashed %d times, last with %s, probably for lack of memory",
			worker.GetHost(), history.GetCrashes(), count(int(history.GetJobsHeld()), "job")),
		Consequence: fmt.Sprintf("compaction is slower, because the worker now gets %s at a time, and twice as many "+
			"after each 10 minutes without a crash", count(int(history.GetLimit()), "job")),
		Command: fmt.Sprintf("give the workers more memory, or lower their -compaction-worker.job-concurrency from %d to %d",
			worker.GetSlots(), min(history.GetLimit(), max(1, history.GetJobsHeld()/2))),
	}
	if history.GetJobsHeld() == 1 {
		f.Consequence = "jobs like the last one are halved, which leaves more blocks and slows down queries"
		f.Command = "give the workers more memory, because one job is too much for them; " +
			"if you have raised the setting job-segments, lower it, or else set job-bytes"
	}
	if others > 0 {
		f.Cause += "; at least " + count(others, "other worker") + " crashed too"
	}
	return f
}
