package workload

import "fmt"

// BeginRecovery tells the workload that a recovery is about to roll the index back. Call the returned function once the index has
// caught up with the bucket. Until then query results may be incomplete, so clients neither query nor repeat adds. New adds and
// compaction continue.
//
// Afterwards, writers repeat adds only for blocks that were created since the recovery. Older blocks could be stored twice, because
// the cluster does not remember what was compacted in the lost part of its log. Jobs start afresh, so the jobs before and after the
// recovery are checked separately.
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

// historyName returns the name under which the job is recorded in the history. The name includes a counter that each recovery
// increments (see Workload.era), so that jobs from before and after a recovery get different names.
func historyName(j *heldJob) string {
	if j.State.era == 0 {
		return j.GetName()
	}
	return fmt.Sprintf("%s of era %d", j.GetName(), j.State.era)
}
