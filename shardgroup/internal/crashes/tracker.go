// Package crashes is a leader's memory of which jobs a worker held together, and of those that never came back. See
// DESIGN.md.
package crashes

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/offers"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/queue"
)

const (
	// A report is overdue after a little more than Pyroscope's default poll interval, or than the worker's own.
	overdueAfter = 6 * time.Second
	// Losses and the workers of unreported jobs are kept for keptFor, which exceeds the life of a limit.
	keptFor   = 20 * time.Minute
	tidyEvery = time.Minute
	// These bound the reported losses, and the tracked jobs. jobsMax is twice the default limit on a group's jobs.
	lossesMax, jobsMax = 64, 20_000
)

// Tracker follows the jobs of one group. The zero value is ready for use, and is safe for concurrent use.
type Tracker struct {
	mu   sync.Mutex
	jobs map[string]assignment
	// open has the batches whose leases run, by poll. lost has those that have expired, oldest first.
	open map[uint64]*batch
	lost []*batch
	// inherited has the losses of earlier leaders, with their ages at Unix time 0.
	inherited []*nodev1.Loss
	// finished counts all results, because those of suspects may be a healthy worker's only ones in this group.
	finished   int
	finishedBy map[string]progress
	tidied     time.Time

	suspects suspects
	// halved limits the sources of a queue's jobs. An entry has no Value after the first job that was lost alone.
	halved map[queue.Key]*offers.Limit
}

// progress counts the results that came from one address and port. That is one life of a worker, or all behind a proxy.
type progress struct {
	results int
	last    time.Time
}

// assignment is the last one of a job. jobsMax limits the jobs of its worker, unless it is 0.
type assignment struct {
	token   uint64
	batch   *batch
	suspect bool
	jobsMax int
}

// batch stands for the group's jobs that a worker held after one poll.
type batch struct {
	poll   uint64
	worker string
	at     time.Time
	jobs   []string
	// busy is how long the worker had been holding jobs, and interval the time since its previous poll, if known.
	busy, interval time.Duration
	// held is a lower bound on the worker's jobs in all groups.
	held int
	// finished and own are the results of all workers and of this one, at the poll.
	finished, own int
	// stopping means that the worker is shutting down. The other fields are those of nodev1.Loss.
	stopping, repeated, connected bool
	recovered                     time.Time
}

// Arrived notes a call before it is served. It returns how many jobs the worker may hold, or 0 for any number.
func (t *Tracker) Arrived(request *nodev1.PollCompactionRequest) (most int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	origin := request.GetOrigin()
	for _, b := range slices.AppendSeq(slices.Clip(t.lost), maps.Values(t.open)) {
		b.connected = b.connected || b.worker == origin.GetAddress() && b.poll != origin.GetId()
	}
	for _, update := range request.GetPoll().GetStatusUpdates() {
		a, known := t.jobs[update.GetName()]
		if !known || a.token != update.GetToken() {
			continue
		}
		if update.GetStatus() != metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
			most = lower(most, a.jobsMax)
		}
		if a.batch.poll != origin.GetId() { // The worker lives, so the jobs that it has left out have merely failed.
			delete(t.open, a.batch.poll)
			t.lost = slices.DeleteFunc(t.lost, func(b *batch) bool { return b == a.batch })
		}
	}
	return most
}

// Responded notes the jobs that a worker holds after a call. It returns how many jobs the worker may hold, or 0.
func (t *Tracker) Responded(request *nodev1.PollCompactionRequest, response *nodev1.PollCompactionResponse, now time.Time) (most int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tidy(now)
	var previous *batch // Whoever reports a job is the worker that held it, whatever its address is.
	for _, update := range request.GetPoll().GetStatusUpdates() {
		if a := t.jobs[update.GetName()]; a.token == update.GetToken() {
			previous = cmp.Or(a.batch, previous)
		}
		if update.GetStatus() == metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
			t.finish(update, request.GetOrigin().GetAddress(), now)
		}
	}
	origin, granted := request.GetOrigin(), response.GetPoll().GetCompactionJobs()
	if origin == nil || len(response.GetPoll().GetAssignments()) == 0 || len(t.jobs) >= jobsMax {
		return 0
	}
	b := cmp.Or(t.open[origin.GetId()], &batch{poll: origin.GetId(), worker: origin.GetAddress()})
	t.open[b.poll] = b
	if previous != nil && previous != b {
		b.interval = now.Sub(previous.at)
		b.busy = previous.busy + b.interval
	}
	b.at, b.finished, b.own = now, t.finished, t.finishedBy[b.worker].results
	b.held = max(b.held, int(origin.GetJobsHeld())-int(response.GetFreed())+len(granted))
	for _, job := range granted {
		a := assignment{suspect: t.suspects.has(job.GetName(), job.GetSourceBlocks())}
		if a.suspect {
			most = b.held // No other group adds jobs in this poll.
			b.repeated = true
		}
		if a.suspect && t.suspects.alone {
			a.jobsMax = b.held // A busy worker need not run dry (invariant survivors-keep-their-jobs).
		}
		t.jobs[job.GetName()] = a
	}
	for _, lease := range response.GetPoll().GetAssignments() {
		a := t.jobs[lease.GetName()]
		if before := a.batch; before != nil && origin.GetFull() { // Only a worker that shuts down withholds a free slot.
			b.stopping = b.stopping || before.stopping || b.held < before.held
		}
		if a.batch != b {
			b.jobs = append(b.jobs, lease.GetName())
		}
		b.repeated = b.repeated || a.suspect
		most = lower(most, a.jobsMax)
		t.jobs[lease.GetName()] = assignment{lease.GetToken(), b, a.suspect, a.jobsMax}
	}
	return most
}

func (t *Tracker) finish(update *metastorev1.CompactionJobStatusUpdate, worker string, now time.Time) {
	t.finished++
	if p, known := t.finishedBy[worker]; known || len(t.finishedBy) < jobsMax {
		t.finishedBy[worker] = progress{p.results + 1, now}
	}
	if t.jobs[update.GetName()].token == update.GetToken() {
		delete(t.jobs, update.GetName())
	}
	delete(t.suspects.jobs, update.GetName())
	for _, b := range t.lost {
		b.recovered = cmp.Or(b.recovered, now)
	}
	for _, l := range t.inherited {
		if l.RecoveredNanos == nil {
			l.RecoveredNanos = new(-now.UnixNano())
		}
	}
	if tenant, shard, level, err := metastorev1.ParseJobName(update.GetName()); err == nil {
		key := keyOf(tenant, shard, level)
		switch h := t.halved[key]; {
		case h == nil:
		case h.Value == 0 && level != compaction.MergeLevel: // The queue's jobs do fit. Merges differ too much to tell.
			delete(t.halved, key)
		default:
			h.Recovered = cmp.Or(h.Recovered, now)
		}
	}
}

// tidy drops what is too old.
func (t *Tracker) tidy(now time.Time) {
	if t.jobs == nil {
		t.jobs, t.open, t.halved = map[string]assignment{}, map[uint64]*batch{}, map[queue.Key]*offers.Limit{}
		t.finishedBy = map[string]progress{}
	}
	if now.Sub(t.tidied) < tidyEvery {
		return
	}
	t.tidied = now
	maps.DeleteFunc(t.finishedBy, func(_ string, p progress) bool { return now.Sub(p.last) > keptFor })
	t.lost = slices.DeleteFunc(t.lost, func(b *batch) bool { return now.Sub(b.at) > keptFor })
	maps.DeleteFunc(t.jobs, func(_ string, a assignment) bool { return a.batch == nil || now.Sub(a.batch.at) > keptFor })
	maps.DeleteFunc(t.halved, func(_ queue.Key, h *offers.Limit) bool { return now.Sub(h.Lost) > keptFor })
	if now.Sub(t.suspects.since) > keptFor {
		t.suspects = suspects{}
	}
}

// Sweep finds the batches whose leases have expired, and calls found for each. Jobs that were cancelled, or that the
// group no longer owns, are not lost.
func (t *Tracker) Sweep(view schedule.View, owned func(job string) bool, logTime planner.Time, now time.Time,
	found func(worker string, jobs []string),
) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tidy(now)
	for _, b := range t.overdue(now) {
		var plans []compaction.Job
		expired := false
		for _, name := range b.jobs {
			job, exists, err := view.Job(name)
			if err != nil {
				return err
			}
			if a := t.jobs[name]; !exists || job.Status != schedule.InProgress || job.Token != a.token || a.batch != b || !owned(name) {
				break
			}
			plan, err := view.JobPlan(name)
			if err != nil {
				return err
			}
			plans = append(plans, plan)
			expired = expired || job.LeaseExpiresAt < logTime
		}
		if len(plans) < len(b.jobs) || b.stopping {
			delete(t.open, b.poll)
		} else if expired {
			delete(t.open, b.poll)
			t.lost = append(t.lost[max(0, len(t.lost)-lossesMax+1):], b)
			t.blame(b, plans, now)
			found(b.worker, b.jobs)
		}
	}
	return nil
}

// overdue returns the open batches that should have been reported by now, oldest first.
func (t *Tracker) overdue(now time.Time) (late []*batch) {
	for _, b := range t.open {
		if now.Sub(b.at) > max(overdueAfter, b.interval*6/5) {
			late = append(late, b)
		}
	}
	slices.SortFunc(late, func(a, b *batch) int { return a.at.Compare(b.at) })
	return late
}

// Losses returns the recent losses, and whether any of their jobs may need a retry. It includes overdue batches, because
// a worker can restart and die several times within one lease.
func (t *Tracker) Losses(now time.Time) (losses []*nodev1.Loss, retries bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	losses = t.inheritedAt(now)
	counted, countedBy, overdue := 0, map[string]int{}, t.overdue(now)
	for i, b := range slices.Concat(t.lost, overdue) {
		if b.stopping || now.Sub(b.at) > keptFor {
			continue
		}
		loss := &nodev1.Loss{
			Poll: b.poll, Address: b.worker, AgeNanos: int64(now.Sub(b.at)), Jobs: uint32(len(b.jobs)), JobsHeld: uint32(b.held),
			FinishedBefore: uint32(max(0, b.own-countedBy[b.worker])), Pending: i >= len(t.lost), Connected: b.connected,
			BusyNanos: int64(b.busy),
			// One job explains two losses only if others have finished between them.
			Repeated: b.repeated && b.finished > counted,
		}
		if !b.recovered.IsZero() {
			age := int64(now.Sub(b.recovered))
			loss.RecoveredNanos = &age
		}
		losses, counted, countedBy[b.worker] = append(losses, loss), b.finished, b.own
	}
	return losses[max(0, len(losses)-lossesMax):], len(t.suspects.jobs)+len(overdue) > 0
}

// WorkerOf returns the address of the worker that got a job with the given token, or "".
func (t *Tracker) WorkerOf(job string, token uint64) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.jobs[job]; a.batch != nil && a.token == token {
		return a.batch.worker
	}
	return ""
}

// Reset forgets all losses, and reports whether there were any.
func (t *Tracker) Reset() (changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	changed = len(t.lost)+len(t.inheritedAt(time.Now())) > 0
	t.lost, t.inherited, t.suspects = nil, nil, suspects{}
	for name, a := range t.jobs {
		t.jobs[name] = assignment{token: a.token, batch: a.batch}
	}
	clear(t.open)
	clear(t.halved)
	return changed
}

// lower returns the lower of two limits, for which 0 means none.
func lower(a, b int) int { return min(cmp.Or(a, b), cmp.Or(b, a)) }
