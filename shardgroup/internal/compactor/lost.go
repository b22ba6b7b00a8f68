package compactor

import (
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/crashes"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// This file handles the jobs of workers that keep crashing. A router only knows that a connection has ended, so its
// notice takes effect only if the job's lease then expires without a renewal.

const (
	// A notice is kept for noticeKept, because new jobs go before expired ones during a backlog.
	noticeKept = 24 * time.Hour
	// noticesMax is the default limit on a group's jobs. Beyond it, a lost job counts as a failure.
	noticesMax = 10_000
	// A limit on a queue's sources ends after this many doublings, by which it exceeds the size of any job.
	doublingsMax = 6
)

// lostJobs is a leader's memory of the jobs that crashed workers held. It is safe for concurrent use.
type lostJobs struct {
	mu sync.Mutex
	// innocent has the jobs that shared their worker, and fatal those that ran alone.
	innocent, fatal map[string]notice
	limits          map[queue.Key]sourceLimit
}

// notice applies to a job as long as its revision stays the same.
type notice struct {
	revision uint64
	at       time.Time
}

// sourceLimit is half of the sources of a job that has crashed its worker.
type sourceLimit struct {
	sources int
	since   time.Time
}

// at returns the limit at a time, or 0 if it has ended.
func (l sourceLimit) at(now time.Time) int {
	doublings := max(0, now.Sub(l.since)/crashes.RelaxAfter)
	if doublings >= doublingsMax {
		return 0
	}
	return l.sources << doublings
}

// limitKey returns the key of a job's limit. All merges of a group share one, because each tenant has only a few.
func limitKey(tenant string, shard, level uint32) queue.Key {
	if level == compaction.MergeLevel {
		return queue.Key{Level: level}
	}
	return queue.Key{Tenant: tenant, Shard: shard, Level: level}
}

// note records a router's notice.
func (l *lostJobs) note(view schedule.View, lost *nodev1.LostJobs, now time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.innocent == nil {
		l.innocent = map[string]notice{}
		l.fatal = map[string]notice{}
		l.limits = map[queue.Key]sourceLimit{}
	}
	maps.DeleteFunc(l.innocent, func(_ string, n notice) bool { return now.Sub(n.at) > noticeKept })
	maps.DeleteFunc(l.limits, func(_ queue.Key, limit sourceLimit) bool { return limit.at(now) == 0 })
	notices := l.innocent
	if lost.GetAlone() {
		notices = l.fatal
	}
	for _, held := range lost.GetJobs() {
		job, found, err := view.Job(held.GetName())
		if err != nil {
			return err
		}
		if found && job.Token == held.GetToken() && len(notices) < noticesMax {
			notices[job.Name] = notice{job.Revision, now}
		}
	}
	return nil
}

// excused reports whether a job's lease has expired because of a crash for which the job is not to blame (invariant
// innocent-jobs-stay).
func (l *lostJobs) excused(job schedule.Job) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, found := l.innocent[job.Name]
	return found && n.revision == job.Revision
}

// forget drops the notices of the jobs that a decision has assigned or completed.
func (l *lostJobs) forget(d schedule.Decision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, grant := range d.Assign {
		delete(l.innocent, grant.Was.Name)
	}
	for _, job := range d.Complete {
		delete(l.innocent, job.Was.Name)
	}
}

// halve limits the queues of the fatal jobs whose leases have expired (invariant fatal-jobs-are-halved). A job of two
// sources cannot shrink, and is given up after its failures like any other.
func (l *lostJobs) halve(view schedule.View, logTime planner.Time, now time.Time, log *zap.Logger) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, n := range l.fatal {
		job, found, err := view.Job(name)
		if err != nil {
			return err
		}
		unchanged := found && job.Revision == n.revision
		if unchanged && job.LeaseExpiresAt >= logTime {
			continue
		}
		delete(l.fatal, name)
		if !unchanged {
			continue
		}
		plan, err := view.JobPlan(name)
		if err != nil {
			return err
		}
		key := limitKey(plan.Tenant, plan.Shard, plan.Level)
		half := (len(plan.Sources) + 1) / 2
		if before := l.limits[key].at(now); half < 2 || before > 0 && before <= half {
			continue
		}
		l.limits[key] = sourceLimit{half, now}
		log.Warn("a job has crashed a compaction-worker that ran nothing else, so jobs like it get fewer sources; "+
			"give the workers more memory", zap.String("job", name), zap.Int("sources", half))
	}
	return nil
}

// sourcesMax returns the limit on the sources of a queue's jobs, or 0 for none.
func (l *lostJobs) sourcesMax(tenant string, shard, level uint32) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	limit, found := l.limits[limitKey(tenant, shard, level)]
	if !found {
		return 0
	}
	return limit.at(time.Now())
}

// MergeSourcesMax returns the limit on the sources of a group's merges, or 0 for none.
func (c *Compactor) MergeSourcesMax(group uint64) int {
	found, runs := c.polls.Load(group)
	if !runs {
		return 0
	}
	return found.(*polls).lost.sourcesMax("", 0, compaction.MergeLevel)
}
