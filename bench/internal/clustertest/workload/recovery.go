package workload

import "fmt"

// BeginRecovery announces that the index is about to be set back. Until the returned function is called, which is after
// the catch-up, results may be incomplete. So nobody queries or repeats an add, while new adds and compaction go on.
//
// Afterwards only younger blocks are repeated, since the cluster does not remember what was compacted in the part of its
// log that it lost. Jobs start anew, so those of both sides are judged apart.
func (w *Workload) BeginRecovery() (end func()) {
	w.whole.Lock()
	w.era.Add(1)
	return func() {
		defer w.whole.Unlock()
		w.results.mu.Lock()
		defer w.results.mu.Unlock()
		w.era.Add(1)
		clear(w.results.byBlock)
		for lane := range w.repeatFrom {
			w.repeatFrom[lane] = w.begun(uint32(lane))
		}
	}
}

// historyName is the name under which a job is judged.
func (j *heldJob) historyName() string {
	if j.era == 0 {
		return j.job.GetName()
	}
	return fmt.Sprintf("%s of era %d", j.job.GetName(), j.era)
}
