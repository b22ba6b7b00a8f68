package compactor

import (
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
)

// This file limits the jobs of a decision by the node's pace, and gives level 1 its share of the slots.

// While level 1 is far behind, one decision in blocksEach assigns no segments. Routers do the same between groups.
const blocksEach = 4

func (p *polls) limits() *compaction.Limits {
	allowed := p.options.Pace.Allowed(p.group.GroupID)
	return &compaction.Limits{Segments: allowed[pace.Segments], Blocks: allowed[pace.Blocks]}
}

// shareSlots returns the limits of the next decision (invariant level-1-gets-a-share). Each job of segments makes
// hundreds of blocks, which every query of their tenants has to scan until they are compacted.
func (p *polls) shareSlots(view schedule.View, config schedule.Config, now planner.Time) (*compaction.Limits, error) {
	limits := config.Compaction.Limits
	if p.segmentDecisions < blocksEach-1 || limits.Blocks == 0 {
		return limits, nil
	}
	p.segmentDecisions = 0
	config.Compaction.Limits = &compaction.Limits{Blocks: maxDueJobs}
	due, err := schedule.CountDue(view, config, now, maxDueJobs)
	if err != nil {
		return nil, err
	}
	if len(due) > 0 && due[0].Level == 1 && due[0].Jobs == maxDueJobs {
		return &compaction.Limits{Blocks: limits.Blocks}, nil
	}
	return limits, nil
}

// countJobs records the jobs of an applied decision.
func (p *polls) countJobs(d schedule.Decision) {
	var assigned, returned pace.Jobs
	for _, job := range d.Assign {
		assigned[pace.ClassOf(job.Was.Level)]++
	}
	for _, job := range d.Complete {
		returned[pace.ClassOf(job.Was.Level)]++
	}
	p.options.Pace.Decided(p.group.GroupID, assigned, returned)
	if assigned[pace.Segments] > 0 && assigned[pace.Blocks] == 0 {
		p.segmentDecisions++
	}
}
