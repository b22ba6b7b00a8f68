package sim

import (
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
)

// This file checks the rules of "Jobs and removed data" in planner/DESIGN.md.

// deletion is the deletion of a tenant, or of one of its services.
type deletion struct {
	tenant  string
	service bool
	cutoff  uint64
}

func (w *witness) tenantDeleted(tenant string, cutoff uint64) {
	w.deletions = append(w.deletions, deletion{tenant, false, cutoff})
	w.removed(tenant, cutoff)
}

func (w *witness) serviceDeleted(tenant string, cutoff uint64) {
	w.deletions = append(w.deletions, deletion{tenant, true, cutoff})
}

func (w *witness) removed(tenant string, cutoff uint64) {
	for id, owner := range w.waiting {
		if owner == tenant && createdAt(id) <= cutoff {
			delete(w.waiting, id)
		}
	}
}

// ofDeletedTenant reports whether a block can never be added again.
func (w *witness) ofDeletedTenant(tenant, id string) bool {
	return slices.ContainsFunc(w.deletions, func(d deletion) bool {
		return !d.service && d.tenant == tenant && createdAt(id) <= d.cutoff
	})
}

func (w *witness) anyGone(ids []string) bool {
	return slices.ContainsFunc(ids, func(id string) bool { _, waits := w.waiting[id]; return !waits })
}

// spanned names a deletion that lies between some blocks of a tenant, or between segments. It is empty if there is none.
func (w *witness) spanned(tenant string, ids []string) string {
	first, last := createdAt(slices.Min(ids)), createdAt(slices.Max(ids))
	for _, d := range w.deletions {
		switch {
		case d.cutoff < first || last <= d.cutoff:
		case tenant == "" && d.service:
			return "a service's deletion, in segments"
		case tenant == "":
			return "a tenant's deletion, in segments"
		case tenant == d.tenant && d.service:
			return "a service's deletion, in blocks"
		}
	}
	return ""
}

// unfit returns why no worker may get a job, or an empty string.
func (w *witness) unfit(job compaction.Job) string {
	if len(job.Sources) == 0 {
		return ""
	}
	if what := w.spanned(job.Tenant, job.Sources); what != "" {
		return "it spans " + what
	}
	if w.anyGone(job.Sources) {
		return "a source is gone"
	}
	return ""
}

// unsafeResult returns why a job's result must not replace its sources, or an empty string.
func (w *witness) unsafeResult(update schedule.Update) string {
	sources := update.Result.GetSourceBlocks()
	if w.anyGone(sources.GetBlocks()) && !w.ofDeletedTenant(sources.GetTenant(), sources.GetBlocks()[0]) {
		return "a source has expired"
	}
	for _, block := range update.Result.GetNewBlocks() {
		if w.tables.tombstoned[block.GetId()] {
			return "it has a tombstone"
		}
	}
	return ""
}

// fitJobs checks that new and assigned jobs are fit for a worker, and that a waiting job is regrouped only if it is not.
func (w *witness) fitJobs(d schedule.Decision, regrouped map[string]bool) error {
	for i, job := range d.Create {
		if why := w.unfit(job); why != "" && job.Attempts == 0 { // A retry must have its whole batch.
			return fmt.Errorf("unfit job: %s is created, although %s", job.Name, why)
		}
		if i == 0 || workOf(d.Create[i-1]) != workOf(job) {
			continue
		}
		if both := slices.Concat(d.Create[i-1].Sources, job.Sources); len(both) <= w.rules(job).BlocksMax {
			w.meet("divided at ", w.spanned(job.Tenant, both))
		}
	}
	for _, grant := range d.Assign {
		if why := w.unfit(w.tables.jobs[grant.Was.Name].plan); why != "" {
			return fmt.Errorf("unfit job: %s is assigned, although %s", grant.Was.Name, why)
		}
	}
	for _, up := range d.GiveUp {
		if !regrouped[up.Was.Name] {
			continue
		}
		job := w.tables.jobs[up.Was.Name].plan
		why := w.unfit(job)
		if why == "" {
			return fmt.Errorf("needless: job %s is regrouped", job.Name)
		}
		w.meet("regrouped: ", why)
		for _, batch := range up.Return {
			job.Sources = batch.Blocks
			if why := w.unfit(job); batch.NotBefore > d.Now || why != "" && why != "a source is gone" {
				return fmt.Errorf("badly regrouped: a part of %s waits until %v: %s", job.Name, batch.NotBefore, why)
			}
		}
	}
	return nil
}

// safeResults checks that exactly the unsafe results are refused.
func (w *witness) safeResults(d schedule.Decision, request schedule.Request) error {
	for i, report := range d.Reports {
		code := report.Reason.Code
		if code != planner.Completed && code != planner.Regrouped {
			continue
		}
		why := w.unsafeResult(request.Updates[i])
		switch {
		case code == planner.Completed && why != "":
			return fmt.Errorf("unsafe result: job %s is completed, although %s", report.Name, why)
		case code == planner.Regrouped && why == "":
			return fmt.Errorf("needless: the result of job %s is refused", report.Name)
		case code == planner.Completed && w.anyGone(request.Updates[i].Result.GetSourceBlocks().GetBlocks()):
			w.meet("result accepted: ", "its tenant is deleted")
		}
		w.meet("result refused: ", why)
		for _, up := range d.GiveUp {
			whole := len(up.Return) == 1 && len(up.Return[0].Blocks) > 1
			if up.Was.Name == report.Name && why == "it has a tombstone" && whole {
				return fmt.Errorf("badly regrouped: the retry of %s would make the same result", report.Name)
			}
		}
	}
	return nil
}
