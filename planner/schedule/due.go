package schedule

import (
	"fmt"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
)

// CountDue counts the jobs that polls would get now. It returns one entry for each level that has such jobs, lowest level first. It
// stops counting when the total reaches the given limit, which bounds the rows that it reads.
//
// The result is empty only if a poll with free slots would change nothing. Routers offer no slots to a group with an empty result.
func CountDue(view View, config Config, now planner.Time, limit int) ([]compaction.Due, error) {
	if config.Paused {
		return nil, nil
	}
	p := poll{view: view, config: config, Decision: Decision{Now: now}}
	room, err := p.roomToCreate(limit)
	if err != nil {
		return nil, fmt.Errorf("count free places in the job queue: %w", err)
	}
	var levels []compaction.Due
	for level := uint32(0); int(level) < p.ranks() && limit > 0; level++ {
		if int(level) > len(config.Compaction.Levels) {
			room = 0 // new jobs that only delete objects were already counted at the previous level
		}
		allowed := config.Compaction.Limits.Cap(level, limit, 0)
		if allowed == 0 {
			continue
		}
		due, err := compaction.CountDue(view, config.Compaction, now, level, min(allowed, room))
		if err != nil {
			return nil, fmt.Errorf("count new jobs of level %d: %w", level, err)
		}
		room -= due.Jobs
		if err := p.countExisting(&due, allowed); err != nil {
			return nil, fmt.Errorf("count jobs of level %d: %w", level, err)
		}
		if due.Jobs > 0 {
			levels = append(levels, due)
			limit -= due.Jobs
		}
	}
	return levels, nil
}

// roomToCreate returns how many jobs may be created, up to limit, assuming that failed jobs are evicted to make room.
func (p *poll) roomToCreate(limit int) (int, error) {
	jobs, err := p.view.JobsCount()
	if err != nil {
		return 0, err
	}
	free := min(limit, p.config.Compaction.Room(jobs))
	evictable, err := p.evictable(limit - free)
	return free + len(evictable), err
}

// countExisting counts the existing jobs of one level that a poll would assign or give up. It adds them to the given Due, and stops
// when the total reaches the given limit. It runs the real steps of a poll and discards the decision, so that the count always
// agrees with what a poll would do.
func (p poll) countExisting(due *compaction.Due, limit int) error {
	p.offered, p.touched = limit-due.Jobs, map[string]bool{}
	p.config.Turns = nil // counting uses up no turn
	p.granted = func(job Job) {
		if job.Status == InProgress {
			due.Add(1, job.LeaseExpiresAt)
		} else {
			due.Add(1, job.CreatedAt)
		}
	}
	if err := p.assignLevel(due.Level); err != nil {
		return err
	}
	if due.Jobs > 0 || p.config.FailuresMax == 0 {
		return nil
	}
	// Jobs that have failed too often are given up only during a poll with free slots. So count one such job as due work, which
	// makes a router offer this group a slot.
	for _, status := range []Status{Unassigned, InProgress} {
		exhausted, err := p.overdueJobs(due.Level, status, 1-due.Jobs)
		if err != nil {
			return err
		}
		for _, job := range exhausted {
			due.Add(1, job.CreatedAt)
		}
	}
	return nil
}
