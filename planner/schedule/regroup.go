package schedule

import (
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
)

// regroup removes a job that must not run as it was planned, and reports whether it did. The sources get new jobs without a back-off.
//
// The check precedes each assignment, because planning alone cannot prevent such jobs. A deletion may be applied between the planning of
// a job and its creation, and a returned batch can become a job only as a whole.
func (p *poll) regroup(job Job) (bool, error) {
	if _, ok := p.view.(compaction.CutoffView); !ok {
		return false, nil
	}
	plan, err := p.view.JobPlan(job.Name)
	if err != nil {
		return false, err
	}
	parts, err := compaction.Separate(p.view, plan)
	if err != nil || len(parts) == 1 {
		return false, err
	}
	removal := GiveUp{Was: job.ref(), Tombstones: plan.Tombstones, Reason: planner.Reason{Code: planner.Regrouped}}
	for _, part := range parts {
		removal.Return = append(removal.Return, compaction.Batch{
			Tenant: plan.Tenant, Shard: plan.Shard, Level: plan.Level, Blocks: part, Attempts: max(1, plan.Attempts), NotBefore: p.Now,
		})
	}
	p.GiveUp = append(p.GiveUp, removal)
	p.regrouped++
	return true, nil
}
