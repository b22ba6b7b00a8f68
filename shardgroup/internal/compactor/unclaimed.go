package compactor

import (
	"slices"
	"sync"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// unclaimed holds jobs that were assigned to polls whose callers had already given up. No worker has seen their tokens, so later polls can take the
// assignments unchanged. Otherwise the jobs would wait for their leases to expire, which counts as a failure. A job stays here no longer than its lease.
type unclaimed struct {
	mu   sync.Mutex
	jobs []unclaimedJob
}

type unclaimedJob struct {
	job        *metastorev1.CompactionJob
	assignment *metastorev1.CompactionJobAssignment
	epoch      uint64 // the leader epoch in which the job was assigned
}

// keep stores the new jobs of a response that nobody receives.
func (u *unclaimed) keep(response *metastorev1.PollCompactionJobsResponse, epoch uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, job := range response.GetCompactionJobs() {
		for _, assignment := range response.GetAssignments() {
			if assignment.GetName() == job.GetName() {
				u.jobs = append(u.jobs, unclaimedJob{job, assignment, epoch})
			}
		}
	}
}

func (u *unclaimed) holdsJobs() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.jobs) > 0
}

// stillValid returns a predicate for the jobs that may still be handed out: the group has them with the same token, and the rules allow them.
func (p *polls) stillValid(v statemachine.View) func(unclaimedJob) bool {
	return func(j unclaimedJob) bool {
		rules := p.rules()
		stored, found, err := planview.Of(v).Job(j.job.GetName())
		return err == nil && found && stored.Token == j.assignment.GetToken() && j.epoch == v.LeaderEpoch &&
			stored.LeaseExpiresAt.Sub(p.group.LogTime(v)) >= rules.Lease/2 && // the worker needs time for its first report
			!rules.Paused && !v.Paused && (rules.Compaction.TombstonesMax > 0 || len(j.job.GetTombstones()) == 0)
	}
}

// take removes at most the given number of jobs, and returns them as a response. It drops jobs that are not valid any more.
func (u *unclaimed) take(most uint32, valid func(unclaimedJob) bool) *metastorev1.PollCompactionJobsResponse {
	u.mu.Lock()
	defer u.mu.Unlock()
	taken := &metastorev1.PollCompactionJobsResponse{}
	u.jobs = slices.DeleteFunc(u.jobs, func(j unclaimedJob) bool {
		if !valid(j) {
			return true
		}
		if len(taken.CompactionJobs) >= int(most) {
			return false
		}
		taken.CompactionJobs, taken.Assignments = append(taken.CompactionJobs, j.job), append(taken.Assignments, j.assignment)
		return true
	})
	return taken
}

// addTo counts the jobs as due work, so that routers offer slots for them.
func (u *unclaimed) addTo(due *nodev1.DueWork, valid func(unclaimedJob) bool) {
	u.take(0, valid)
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.jobs) > 0 && len(due.Levels) == 0 {
		due.Levels = []*nodev1.DueLevel{{Level: u.jobs[0].job.GetCompactionLevel(), Jobs: uint32(len(u.jobs))}}
	}
}

func addJobs(to, more *metastorev1.PollCompactionJobsResponse) {
	to.CompactionJobs, to.Assignments = append(to.CompactionJobs, more.GetCompactionJobs()...), append(to.Assignments, more.GetAssignments()...)
}
