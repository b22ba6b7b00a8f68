package schedule

import (
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
)

// These are the levels of the jobs that rewrite a block without its deleted services, and of those that merge finished
// blocks. They are stored with the jobs, so they must not depend on the settings.
const (
	rewriteLevel = 3
	mergeLevel   = 4
)

// slotsFor returns how many of the offered slots may be in use after the jobs of a level were assigned. Merges and
// rewrites need spare slots. But one rewrite at a time does not, so that a deletion ends even if workers are never idle.
func (p *poll) slotsFor(level uint32) (int, error) {
	if p.config.Spare || level < rewriteLevel || int(level) < len(p.config.Compaction.Levels) {
		return p.offered, nil
	}
	rewrites := slices.ContainsFunc(p.Assign, func(grant Grant) bool { return grant.Was.Level == rewriteLevel })
	if level > rewriteLevel || rewrites || p.assigned() {
		return 0, nil
	}
	for job, err := range p.view.Jobs(level, InProgress, 0) {
		if err != nil || job.LeaseExpiresAt >= p.Now {
			return 0, err
		}
	}
	return len(p.Assign) + p.regrouped + 1, nil
}

// SpareLevel returns the lowest level with jobs that wait for spare slots, or 0 if there are none.
func SpareLevel(view View, config Config, now planner.Time) (uint32, error) {
	config.Spare = true
	p := poll{view: view, config: config, Decision: Decision{Now: now}}
	for level := uint32(rewriteLevel); level <= mergeLevel && !config.Paused; level++ {
		due := compaction.Due{Level: level}
		if err := p.countExisting(&due, 1); err != nil || due.Jobs > 0 {
			return level, err
		}
	}
	return 0, nil
}
