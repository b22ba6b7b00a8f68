package schedule

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Request is a worker's poll.
type Request struct {
	// Capacity is the number of jobs that the worker can start.
	Capacity uint32
	Updates  []Update
	// ReportsOnly means that only the worker's reports are handled: no job is assigned, created or given up. The caller sets it
	// in order to offer the free slots (Decision.Slots) to other groups first.
	ReportsOnly bool
	Worker      Worker
}

// Update is a worker's report about one job.
type Update struct {
	Name   string
	Token  uint64
	Status metastorev1.CompactionJobStatus
	// Result is set only on success, and may be nil even then.
	Result *metastorev1.CompactedBlocks
	// Missing lists the source blocks whose objects are missing from the bucket. It is empty if the caller did not check. This
	// list is the only way for the scheduler to learn why a job succeeded without new blocks.
	Missing []string
}

// FromPoll converts a worker's RPC request into a Request.
func FromPoll(request *metastorev1.PollCompactionJobsRequest) Request {
	r := Request{Capacity: request.GetJobCapacity()}
	for _, update := range request.GetStatusUpdates() {
		r.Updates = append(r.Updates, Update{
			Name: update.GetName(), Token: update.GetToken(), Status: update.GetStatus(), Result: update.GetCompactedBlocks(),
		})
	}
	return r
}

// Poll makes one decision for several polls. It handles the reports, assigns jobs, gives up failed jobs and creates new
// jobs, in that order. The new jobs are assigned by a later poll. Jobs are assigned round-robin, so that all workers get
// a fair share if there are too few. No two of the polls may report on the same job: only the first report would count.
//
// The cost does not depend on the number of queued blocks: up to about 90 seeks and 200 rows for 8 slots, and the
// sizes of the new jobs' sources. TestCost in package sim has the details.
func Poll(view View, config Config, now planner.Time, requests ...Request) (Decision, error) {
	lastToken, err := view.LastToken()
	if err != nil {
		return Decision{}, fmt.Errorf("read last token: %w", err)
	}
	p := poll{view: view, config: config, touched: map[string]bool{}, Decision: Decision{Now: now, LastToken: lastToken}}
	shares := make([]Decision, len(requests))
	for _, step := range []struct {
		what string
		do   func() error
	}{
		{"take reports", func() error { return p.reportsOfAll(requests, shares) }},
		{"assign jobs", p.assign},
		{"give up jobs", p.giveUp},
		{"create jobs", p.create},
	} {
		if err := step.do(); err != nil {
			return Decision{}, fmt.Errorf("%s: %w", step.what, err)
		}
	}
	next := 0
	for _, grant := range p.Assign {
		for requests[next].ReportsOnly || len(shares[next].Assign) >= shares[next].Slots {
			next = (next + 1) % len(shares)
		}
		shares[next].Assign = append(shares[next].Assign, grant)
		shares[next].JobsMax = lower(shares[next].JobsMax, config.companyOf(grant.Failures, requests[next].Worker))
		next = (next + 1) % len(shares)
	}
	p.Shares = shares
	return p.Decision, nil
}

// reportsOfAll handles the reports of all polls, and counts their slots.
func (p *poll) reportsOfAll(requests []Request, shares []Decision) error {
	total := 0
	for i, request := range requests {
		renewed := len(p.Renew)
		p.Slots = slots(request.Capacity)
		if err := p.reports(request.Updates); err != nil {
			return err
		}
		shares[i].Renew, shares[i].Slots = slices.Clip(p.Renew[renewed:]), p.Slots
		total += p.Slots
		if !request.ReportsOnly && p.Slots > 0 {
			p.offered += p.Slots
			p.fullest = Worker{Slots: lower(p.fullest.Slots, request.Worker.Slots), Held: max(p.fullest.Held, request.Worker.Held)}
		}
	}
	p.Slots = total
	return nil
}

func slots(capacity uint32) int { return int(min(capacity, math.MaxInt32/2)) }

type poll struct {
	view   View
	config Config
	Decision
	// offered is the number of slots that the decision may fill.
	offered int
	// fullest stands for the worker of each assignment, because any of the polls may get any job.
	fullest Worker
	// touched holds the names of the jobs that the decision already changes.
	touched map[string]bool
	// granted, if not nil, is called for each job that is assigned, or that is removed instead because data was deleted (see regroupWaiting).
	granted func(Job)
	// regrouped counts the jobs that were removed instead of being assigned.
	regrouped int
	// passedOver counts the created jobs above level 0 that still wait because other jobs took their slots.
	passedOver int
}

func (p *poll) room() int {
	if p.config.Paused {
		return 0
	}
	return min(p.offered, p.config.PollJobsMax)
}

func (p *poll) create() error {
	if p.config.Paused {
		p.Stopped = planner.Reason{Code: planner.Paused}
		return nil
	}
	want := p.room()
	if want == 0 {
		p.Stopped = planner.Reason{Code: planner.CapacityUsed}
		return nil
	}
	jobs, err := p.view.JobsCount()
	if err != nil {
		return err
	}
	jobs -= len(p.Complete) + len(p.GiveUp)
	// Jobs are evicted only if there are new jobs to take their place.
	free := min(want, p.config.Compaction.Room(jobs))
	candidates, err := p.evictable(want - free)
	if err != nil {
		return err
	}
	queueFull := planner.Reason{Code: planner.JobQueueFull, Have: int64(jobs), Want: int64(p.config.Compaction.JobsMax)}
	if free+len(candidates) == 0 {
		p.Stopped = queueFull
		return nil
	}
	plan, err := p.plan(free + len(candidates))
	if err != nil {
		return err
	}
	p.Stopped = plan.Stopped
	for _, job := range plan.Jobs {
		// A job with the same name, made for the same tombstones, may still exist. That job already covers the work.
		if _, exists, err := p.view.Job(job.Name); err != nil {
			return err
		} else if !exists {
			p.Create = append(p.Create, job)
		}
	}
	if free < want && len(plan.Jobs) == free+len(candidates) {
		p.Stopped = queueFull
	}
	for _, job := range candidates[:max(0, len(plan.Jobs)-free)] {
		if err := p.removeAndRetry(job, planner.Evicted); err != nil {
			return err
		}
	}
	return nil
}

// View is the consistent snapshot of a group's state that one poll reads. It has the same contract as compaction.View.
type View interface {
	compaction.View
	// Job finds a job's state by name.
	Job(name string) (job Job, found bool, err error)
	// JobPlan returns the sources and tombstones of an existing job.
	JobPlan(name string) (compaction.Job, error)
	// Completed returns the token with which a job succeeded. The token is kept at least as long as the tombstone of the job's
	// sources.
	Completed(name string) (token uint64, found bool, err error)
	// Jobs lists the jobs of a level and status that have at least failuresMin failures. They are sorted by failure count, then
	// by LeaseExpiresAt (CreatedAt for unassigned jobs), then by name. Unassigned jobs therefore start in creation order.
	Jobs(level uint32, status Status, failuresMin uint32) iter.Seq2[Job, error]
	// UnassignedFrom lists the unassigned jobs of a level like Jobs, but starts at the position of the given job.
	UnassignedFrom(start Job) iter.Seq2[Job, error]
	// JobsCount returns the number of existing jobs, of any level and status.
	JobsCount() (int, error)
	// LastToken returns the highest token ever issued.
	LastToken() (uint64, error)
	// Outdated reports whether data was removed since a job's creation, so that replacing the given sources with the
	// given results is unsafe. If no results are given, it reports whether one of the sources is gone.
	Outdated(job string, sources []string, results []*metastorev1.BlockMeta) (bool, error)
	// Tombstoned reports whether one of a job's results has a tombstone that cannot be withdrawn.
	Tombstoned(ofSegments bool, results []*metastorev1.BlockMeta) (bool, error)
}

// Job is the state of a job.
type Job struct {
	Name string
	// Level is the compaction level of the job's source blocks. It is 3 for a rewrite and 4 for a merge, so that these come last.
	Level  uint32
	Status Status
	// Token is that of the last assignment, or 0 if the job was never assigned.
	Token uint64
	// CreatedAt is the log time at which the job was created. It never changes.
	CreatedAt planner.Time
	// LeaseExpiresAt is when the worker's lease ends, or 0 if the job is unassigned.
	LeaseExpiresAt planner.Time
	// Failures counts expired leases and invalid results, up to FailuresCap.
	Failures uint32
	// Revision changes whenever the job changes.
	Revision uint64
}

// Status says whether a job is assigned to a worker.
type Status uint8

// A job has only these two states. A job that succeeds is removed.
const (
	Unassigned Status = iota
	InProgress
)

// String names the status.
func (s Status) String() string {
	if s == InProgress {
		return "in progress"
	}
	return "unassigned"
}
