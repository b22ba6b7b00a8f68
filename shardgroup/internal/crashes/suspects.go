package crashes

import (
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/offers"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// This file searches the lost jobs for one that kills any worker.

// A suspect waits at most waitMax for a worker that holds no job. Busy workers may never run dry.
const waitMax = time.Minute

// suspects are the jobs that would each explain the latest losses.
type suspects struct {
	// jobs has the sources of each, by name. The halves of a job are recognised by those.
	jobs map[string][]string
	// alone is set from the second loss on, when a worker that runs a suspect gets no other job. Until then, a poll that
	// gets a suspect gets at most perPoll jobs, and later polls are free: the loss may have been an eviction.
	alone   bool
	perPoll int
	since   time.Time
	// fatalToken is that of the suspect that was lost alone, or 0.
	fatalToken uint64
}

func (s *suspects) has(name string, sources []string) bool {
	for suspect, suspected := range s.jobs {
		if suspect == name || len(sources) > 0 && slices.Contains(suspected, sources[0]) {
			return true
		}
	}
	return false
}

// blame narrows the suspects to those of a lost batch. If it has none, all its jobs become the suspects (invariant
// fatal-jobs-end-up-alone).
func (t *Tracker) blame(b *batch, plans []compaction.Job, now time.Time) {
	all, again := map[string][]string{}, map[string][]string{}
	for _, plan := range plans {
		all[plan.Name] = plan.Sources
		if t.suspects.has(plan.Name, plan.Sources) {
			again[plan.Name] = plan.Sources
		}
	}
	if len(again) > 0 {
		t.suspects = suspects{jobs: again, alone: true, perPoll: 1, since: now}
	} else {
		t.suspects = suspects{jobs: all, perPoll: (b.held + 1) / 2, since: now}
	}
	if b.held > 1 || b.connected {
		return
	}
	if len(again) > 0 {
		t.suspects.fatalToken = t.jobs[plans[0].Name].token
		t.lost = slices.DeleteFunc(t.lost, func(earlier *batch) bool { return earlier.repeated }) // It explains these.
	}
	t.halve(b, plans[0], len(again) > 0 && plans[0].Level != compaction.MergeLevel)
}

// halve limits the sources of a queue's jobs when a second one was lost alone (invariant oversized-jobs-are-halved).
// A suspect lowers only an existing limit, so that one fatal job does not shrink the others. Merges are an exception,
// because giving one up does not split it.
func (t *Tracker) halve(b *batch, plan compaction.Job, suspect bool) {
	key := keyOf(plan.Tenant, plan.Shard, plan.Level)
	h, half := t.halved[key], (len(plan.Sources)+1)/2
	switch {
	case h == nil && len(t.halved) < jobsMax:
		t.halved[key] = &offers.Limit{Lost: b.at}
	case h == nil, half < 2, b.at.Sub(h.Lost) <= overdueAfter, suspect && h.At(b.at) == 0:
	default:
		*h = offers.Limit{Value: lower(h.At(b.at), half), Fatal: max(h.Fatal, len(plan.Sources)), Lost: b.at, Worker: b.worker}
	}
}

// keyOf returns the key of a job's queue. All merges of a group share one, because each tenant has only a few.
func keyOf(tenant string, shard, level uint32) queue.Key {
	if level == compaction.MergeLevel {
		return queue.Key{Level: level}
	}
	return queue.Key{Tenant: tenant, Shard: shard, Level: level}
}

// Retry returns schedule.Config.Retry for workers that hold the given number of jobs, or nil without suspects.
func (t *Tracker) Retry(held int, now planner.Time) func(schedule.Job, compaction.Job) schedule.Retry {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.suspects
	if len(s.jobs) == 0 {
		return nil
	}
	s.jobs = maps.Clone(s.jobs)
	return func(job schedule.Job, plan compaction.Job) schedule.Retry {
		switch {
		case !s.has(job.Name, plan.Sources):
			return schedule.Retry{}
		case job.Status == schedule.InProgress && job.Token == s.fatalToken:
			return schedule.Retry{GiveUp: true}
		}
		waited := now.Sub(max(job.CreatedAt, job.LeaseExpiresAt))
		return schedule.Retry{JobsMax: s.perPoll, Wait: s.alone && held > 0 && waited < waitMax}
	}
}

// Retried reports whether a response assigns a suspect.
func (t *Tracker) Retried(response *metastorev1.PollCompactionJobsResponse) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(response.GetCompactionJobs(), func(job *metastorev1.CompactionJob) bool {
		return t.suspects.has(job.GetName(), job.GetSourceBlocks())
	})
}

// SourcesMax returns the limit on the sources of a queue's jobs, or 0 for none.
func (t *Tracker) SourcesMax(tenant string, shard, level uint32) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.halved[keyOf(tenant, shard, level)]; h != nil {
		return h.At(time.Now())
	}
	return 0
}

// HalvedFor returns the address of a worker whose loss limits the sources of a queue's jobs, or "".
func (t *Tracker) HalvedFor(now time.Time) (worker string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.halved {
		if h.At(now) > 0 {
			worker = max(worker, h.Worker)
		}
	}
	return worker
}
