package compactor

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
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
	// A job of this age has stalled even if others of its queue succeed.
	jobAgeMax = time.Hour
	// rowsLookedAt bounds the rows of each list of jobs or batches that one look reads.
	rowsLookedAt = 256
	// givenUpMax bounds the given-up rewrites that a leader remembers.
	givenUpMax = 100
)

// Each queue is a lane, so one tenant's successes hide no failures of another. All rewrites share a lane, because they
// wait for each other, and so do all tombstones. Merges are optional, and so never stall.
var (
	rewriteLane = queue.Key{Level: queue.Levels}
	cleanupLane = queue.Key{Level: queue.Levels + 1}
)

// levelLane holds all queues of a level. It shows a worker that crashes on the jobs of one queue after the other.
func levelLane(level uint32) queue.Key { return queue.Key{Shard: math.MaxUint32, Level: level} }

// lanesOf returns the lanes to which a job belongs.
func lanesOf(tenant string, shard, level uint32) []queue.Key {
	if level == rewriteLane.Level {
		return []queue.Key{rewriteLane}
	}
	return []queue.Key{{Tenant: tenant, Shard: shard, Level: level}, levelLane(level)}
}

// work is the oldest work of a lane.
type work struct {
	// oldest describes the work. It is empty if the lane's jobs and batches only wait for their turn.
	oldest, tenant string
	// age is set for a job.
	age time.Duration
}

type lane struct {
	work
	// since is the start of the work or its last success, and failingSince the first of the failures after that.
	since, failingSince time.Time
	failures            uint32
}

// progress is a leader's memory of its group's lanes that have work. A new leader starts anew.
type progress struct {
	mu    sync.Mutex
	lanes map[queue.Key]lane
	// givenUp holds the rewrites that were given up, until their blocks leave the index.
	givenUp map[rewrite]lane
}

type rewrite struct {
	tenant, block string
	shard         uint32
}

// outcome is what became of an attempt of a job.
type outcome int

const (
	succeeded outcome = iota
	failed
	// cleanedUp is the success of a job without sources, which proves nothing about jobs that fail.
	cleanedUp
)

func (p *progress) note(job schedule.Ref, o outcome) {
	tenant, shard, _, _ := metastorev1.ParseJobName(job.Name) // The name comes from a stored job.
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range lanesOf(tenant, shard, job.Level) {
		l, known := p.lanes[key]
		switch {
		case p.lanes == nil, job.Level > rewriteLane.Level, !known && o != failed:
			continue
		case o == failed:
			l.fail()
		case o == succeeded, l.failures == 0:
			l.since = time.Now()
			l.failures = 0
		}
		p.lanes[key] = l
	}
}

func (l *lane) fail() {
	if l.failures == 0 {
		l.failingSince = time.Now()
	}
	if l.since.IsZero() {
		l.since = time.Now()
	}
	l.failures++
}

func (p *progress) noteGivenUp(r rewrite) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l, known := p.givenUp[r]; p.givenUp != nil && (known || len(p.givenUp) < givenUpMax) {
		l.fail()
		p.givenUp[r] = l
	}
}

// Lead watches a group's work until the context ends.
func (c *Compactor) Lead(ctx context.Context, g *raft.Replica) {
	found, runs := c.polls.Load(g.GroupID)
	if !runs {
		return
	}
	p := found.(*polls)
	since := time.Now()
	p.objects.restart(p.options.Clock.Time())
	p.leadsSince.Store(&since)
	defer p.leadsSince.CompareAndSwap(&since, nil)
	p.progress.reset()
	defer p.progress.reset()
	for loops.Pause(ctx, lookInterval) {
		// A group that cannot be read has a finding of its own, and so has work that is held back.
		_ = g.Inspect(func(v statemachine.View) error {
			if config := p.rules(); config.Paused || v.Paused {
				p.progress.reset()
				p.pausedUntil.Store(int64(g.LogTime(v)))
			} else {
				p.progress.look(v, config, g.LogTime(v))
			}
			return nil
		})
	}
}

func (p *progress) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lanes = map[queue.Key]lane{}
	p.givenUp = map[rewrite]lane{}
}

// look replaces the oldest work of each lane. It holds no lock while it reads, because the node's report must not wait.
func (p *progress) look(v statemachine.View, config schedule.Config, now planner.Time) {
	began := time.Now()
	p.mu.Lock()
	before, rewrites := maps.Clone(p.lanes), slices.Collect(maps.Keys(p.givenUp))
	p.mu.Unlock()
	found := findWork(v, now, func(key queue.Key) bool { return before[key].failures >= stallFailures })
	for t, err := range v.Tombstones.Waiting() {
		if err == nil && config.Compaction.TombstonesMax > 0 && config.Compaction.CleanupDue(planner.Time(t.GetSince()), now) {
			found[cleanupLane] = work{oldest: "tombstone " + t.GetName(), tenant: t.GetTenant()}
		}
		break
	}
	gone := slices.DeleteFunc(rewrites, func(r rewrite) bool {
		absent, _ := v.Absent(r.tenant, r.shard, []string{r.block})
		return len(absent) == 0
	})

	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range gone {
		delete(p.givenUp, r)
	}
	maps.DeleteFunc(p.lanes, func(key queue.Key, l lane) bool {
		_, hasWork := found[key]
		return !hasWork && l.since.Before(began)
	})
	for key, w := range found {
		l := p.lanes[key]
		advanced := key == cleanupLane && l.oldest != w.oldest
		if l.oldest == "" || advanced {
			l.since = time.Now()
		}
		l.work = w
		p.lanes[key] = l
	}
}

// findWork returns the lanes that have jobs, or blocks of failed jobs. Unless a queue's jobs are failing, they count only
// while a worker runs them, because the backlog shows a lack of workers.
func findWork(v statemachine.View, now planner.Time, failing func(queue.Key) bool) map[queue.Key]work {
	found := map[queue.Key]work{}
	lookAtJobs := func(level uint32, inProgress bool, failuresMin uint32) {
		looked := 0
		for state, err := range v.Jobs.List(level, inProgress, failuresMin) {
			if looked++; err != nil || looked > rowsLookedAt {
				return
			}
			// A lease that has just expired is about to count as a failure.
			leased := state.GetLeaseExpiresAt() >= int64(now.Add(-2*failingTime))
			for _, key := range lanesOf(state.Job.GetTenant(), state.Job.GetShard(), level) {
				w := found[key]
				counts := leased || failing(key) || key == rewriteLane
				if age := now.Sub(planner.Time(state.GetCreatedAt())); counts && age >= w.age {
					w = work{oldest: "job " + state.Job.GetName(), tenant: state.Job.GetTenant(), age: age}
				}
				found[key] = w
			}
		}
	}
	for level := range rewriteLane.Level + 1 {
		for failuresMin := range uint32(2) { // Failed jobs come last, so they need a list of their own.
			lookAtJobs(level, false, failuresMin)
			lookAtJobs(level, true, failuresMin)
		}
		looked := 0
		for batch, err := range v.Queue.Returned(level) {
			if looked++; err != nil || looked > rowsLookedAt {
				break
			}
			w := found[batch.Key]
			if w.oldest == "" && failing(batch.Key) {
				w = work{oldest: "block " + batch.GetBlocks()[0], tenant: batch.Key.Tenant}
			}
			found[batch.Key] = w
		}
	}
	return found
}

// StalledJobs returns a group's work that does not get done.
func (c *Compactor) StalledJobs(group uint64) (stalls []*nodev1.Stall) {
	found, runs := c.polls.Load(group)
	if !runs {
		return nil
	}
	p := &found.(*polls).progress
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, l := range p.lanes {
		if stall := l.stall(key); stall != nil {
			stall.GroupId = group
			stalls = append(stalls, stall)
		}
	}
	for r, l := range p.givenUp {
		stalls = append(stalls, &nodev1.Stall{
			Duty: nodev1.Stall_DUTY_REWRITES, GroupId: group, Lasting: int64(time.Since(l.since)), Failures: l.failures,
			Oldest: "block " + r.block, Tenant: fault.Reportable(r.tenant), Object: fault.Reportable(r.object()),
		})
	}
	return nodev1.LongestStalls(stalls)
}

func (r rewrite) object() string {
	id, _ := metastorev1.ParseID(r.block) // The id comes from a stored job.
	return blockobject.Of(r.tenant, r.shard, queue.Levels, id).Name()
}

// stall returns nil unless the lane has stalled.
func (l lane) stall(key queue.Key) *nodev1.Stall {
	duty, limit := nodev1.Stall_DUTY_COMPACTION, stallTime
	switch {
	case key.Level == 0:
		limit = segmentStallTime
	case key == rewriteLane:
		duty = nodev1.Stall_DUTY_REWRITES
	case key == cleanupLane:
		duty = nodev1.Stall_DUTY_CLEANUP
	}
	lasting := time.Since(l.since)
	if l.failures >= stallFailures && time.Since(l.failingSince) >= failingTime {
		lasting = max(lasting, time.Since(l.failingSince))
		limit = 0
	}
	if duty == nodev1.Stall_DUTY_COMPACTION && l.age >= jobAgeMax {
		lasting = l.age
	}
	if l.oldest == "" || lasting < limit {
		return nil
	}
	return &nodev1.Stall{
		Duty: duty, Lasting: int64(lasting), Failures: l.failures, Oldest: fault.Reportable(l.oldest), Tenant: fault.Reportable(l.tenant),
	}
}
