package compactor

import (
	"context"
	"sync"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// This file judges the workers by their results, whatever keeps them from succeeding (invariant stalls-are-reported).

const (
	lookInterval = 10 * time.Second
	// Work has stalled after this time without a success. Jobs of segments are small, so they get less.
	stallTime        = 15 * time.Minute
	segmentStallTime = 5 * time.Minute
	// With stallFailures failures in a row, failingTime is enough.
	stallFailures = 3
	failingTime   = time.Minute
	// A job of this age has stalled even if others succeed.
	jobAgeMax = time.Hour
	// jobsLookedAt bounds the jobs of one level and status among which the oldest is sought.
	jobsLookedAt = 100

	// The lanes are the levels of ordinary compaction, and these two. Merges are optional, and so never stall.
	rewriteLane = queue.Levels
	cleanupLane = queue.Levels + 1
)

// lane is one kind of work of a group.
type lane struct {
	// oldest describes the oldest work, and is empty if there is none. age is set for a job.
	oldest, tenant string
	age            time.Duration
	// retries is set if blocks of failed jobs wait for their next attempt.
	retries bool
	// since is the start of the work or its last success, and failingSince the first of the failures after that.
	since, failingSince time.Time
	failures            uint32
}

// progress is a leader's memory of its group's lanes. A new leader starts anew.
type progress struct {
	mu    sync.Mutex
	lanes [cleanupLane + 1]lane
}

func (p *progress) note(job schedule.Ref, succeeded bool) {
	if job.Level > rewriteLane {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	l := &p.lanes[job.Level]
	if succeeded {
		l.since = time.Now()
		l.failures = 0
	} else if l.failures++; l.failures == 1 {
		l.failingSince = time.Now()
	}
}

// noteCleanup counts a job without sources as a success, unless others fail: it proves nothing about those.
func (p *progress) noteCleanup(job schedule.Ref) {
	if job.Level <= rewriteLane && p.snapshot()[job.Level].failures == 0 {
		p.note(job, true)
	}
}

// Lead watches a group's work until the context ends.
func (c *Compactor) Lead(ctx context.Context, g *raft.Replica) {
	found, runs := c.polls.Load(g.GroupID)
	if !runs {
		return
	}
	p := found.(*polls)
	defer p.progress.update(func(uint32, lane) lane { return lane{} })
	for loops.Pause(ctx, lookInterval) {
		// A group that cannot be read has a finding of its own, and so has work that is held back.
		_ = g.Inspect(func(v statemachine.View) error {
			config, now := p.rules(), g.LogTime(v)
			p.progress.update(func(n uint32, was lane) lane {
				switch {
				case config.Paused || v.Paused:
					return lane{}
				case n == cleanupLane:
					return oldestCleanup(v, config, now)
				}
				return oldestJob(v, n, now, was.failures >= stallFailures)
			})
			return nil
		})
	}
}

// update replaces the oldest work of each lane. It holds no lock while it looks, because the node's report must not wait.
func (p *progress) update(look func(n uint32, was lane) lane) {
	for n, was := range p.snapshot() {
		is := look(uint32(n), was)
		p.mu.Lock()
		l := &p.lanes[n]
		advanced := n == cleanupLane && l.oldest != is.oldest
		if l.oldest == "" || advanced {
			l.since = time.Now()
		}
		if is.oldest == "" && !is.retries {
			l.failures = 0
		}
		l.oldest = is.oldest
		l.tenant = is.tenant
		l.age = is.age
		p.mu.Unlock()
	}
}

func (p *progress) snapshot() [cleanupLane + 1]lane {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lanes
}

// oldestJob finds the oldest job of a level. Unless jobs are failing, ordinary jobs count only while a worker runs them,
// because the backlog shows a lack of workers.
func oldestJob(v statemachine.View, level uint32, now planner.Time, failing bool) (l lane) {
	for _, inProgress := range []bool{false, true} {
		looked := 0
		for state, err := range v.Jobs.List(level, inProgress, 0) {
			if looked++; err != nil || looked > jobsLookedAt {
				break
			}
			// A lease that has just expired is about to count as a failure.
			counts := failing || level == rewriteLane || state.GetLeaseExpiresAt() >= int64(now.Add(-2*failingTime))
			if age := now.Sub(planner.Time(state.GetCreatedAt())); counts && age >= l.age {
				l = lane{oldest: "job " + state.GetJob().GetName(), tenant: state.GetJob().GetTenant(), age: age}
			}
		}
	}
	if l.oldest == "" && level < rewriteLane {
		for batch, err := range v.Queue.Returned(level) {
			if l.retries = true; failing && err == nil {
				l = lane{oldest: "block " + batch.GetBlocks()[0], tenant: batch.Key.Tenant}
			}
			break
		}
	}
	return l
}

func oldestCleanup(v statemachine.View, config schedule.Config, now planner.Time) (l lane) {
	for t, err := range v.Tombstones.Waiting() {
		if err == nil && config.Compaction.TombstonesMax > 0 && config.Compaction.CleanupDue(planner.Time(t.GetSince()), now) {
			l = lane{oldest: "tombstone " + t.GetName(), tenant: t.GetTenant()}
		}
		break
	}
	return l
}

// StalledJobs returns the kinds of a group's work that do not get done.
func (c *Compactor) StalledJobs(group uint64) (stalls []*nodev1.Stall) {
	found, runs := c.polls.Load(group)
	if !runs {
		return nil
	}
	for n, l := range found.(*polls).progress.snapshot() {
		duty, limit := nodev1.Stall_DUTY_COMPACTION, stallTime
		switch n {
		case 0:
			limit = segmentStallTime
		case rewriteLane:
			duty = nodev1.Stall_DUTY_REWRITES
		case cleanupLane:
			duty = nodev1.Stall_DUTY_CLEANUP
		}
		lasting := time.Since(l.since)
		if l.failures >= stallFailures && time.Since(l.failingSince) >= failingTime {
			lasting = max(lasting, time.Since(l.failingSince))
			limit = 0
		}
		if n < rewriteLane && l.age >= jobAgeMax {
			lasting = l.age
		}
		if l.oldest != "" && lasting >= limit {
			stalls = append(stalls, &nodev1.Stall{
				Duty: duty, GroupId: group, Lasting: int64(lasting), Failures: l.failures,
				Oldest: fault.Reportable(l.oldest), Tenant: fault.Reportable(l.tenant),
			})
		}
	}
	return stalls
}
