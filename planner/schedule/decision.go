package schedule

import (
	"fmt"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Decision holds all changes of one poll. It is applied atomically. If one of its preconditions no longer holds, nothing is
// applied and the poll is decided again. The preconditions are:
//   - LastToken is the highest token issued.
//   - The job of every Ref exists and has the same revision. The job therefore still has the tombstones and source blocks that
//     the decision releases, if it is given up or completes without some of its sources.
//   - No existing job has the name of a created job.
//   - The source blocks of a created job are still in their queue. For a retry (Attempts > 0), they still form a batch that has
//     the job's name.
//   - The tombstones of a created job are not attached to another job.
type Decision struct {
	// Now is the log time of the decision. All times below are derived from it.
	Now       planner.Time
	LastToken uint64

	// The changes are applied in the order of these fields.
	Renew    []Grant
	Complete []Completion
	Fail     []Failure
	GiveUp   []GiveUp
	Assign   []Grant
	Create   []compaction.Job

	// Reports holds the outcome of each status update, in request order.
	Reports []Report
	// Slots is the number of slots to fill: the worker's free slots, plus one for each job that the worker must drop because its
	// report was rejected.
	Slots int
	// JobsMax, if not 0, limits the jobs that the worker may hold in all groups after this poll, because it gets a
	// job that was lost before.
	JobsMax int
	// Shares holds each poll's part of the decision, in request order. Only Renew, Assign, Slots and JobsMax are set in it.
	Shares []Decision
	// Stopped explains why no more jobs were created.
	Stopped planner.Reason
}

// Empty reports whether the decision changes nothing, and so need not be proposed.
func (d Decision) Empty() bool {
	return len(d.Renew)+len(d.Complete)+len(d.Fail)+len(d.GiveUp)+len(d.Assign)+len(d.Create) == 0
}

// Ref identifies a job and the revision of it that the decision is based on.
type Ref struct {
	Name     string
	Level    uint32
	Revision uint64
}

// Grant assigns a job or renews its lease: it marks the job as in progress, with the given values.
type Grant struct {
	Was       Ref
	Token     uint64
	ExpiresAt planner.Time
	Failures  uint32
	Reason    planner.Reason
}

// Completion removes a job whose worker reported success, together with the tombstones attached to it.
type Completion struct {
	Was   Ref
	Token uint64
	// Tenant and Shard are those of the job.
	Tenant string
	Shard  uint32
	// Sources are the blocks that NewBlocks replace. The source blocks get a tombstone with the job's name. Sources and NewBlocks
	// are both empty if the worker found nothing to do.
	Sources   []string
	NewBlocks []*metastorev1.BlockMeta
	// Return holds the job's source blocks that the result did not replace. These blocks will be retried, except for any that the
	// state machine no longer finds in the index.
	Return []compaction.Batch
	// Missing lists the source blocks whose objects are known to be missing. They are removed from the index.
	Missing []string
	// Tombstones names the tombstones whose objects the worker has deleted.
	Tombstones []string
	Reason     planner.Reason
}

// Failure takes a job away from a worker that reported an invalid result. The job becomes unassigned and loses its lease, but
// keeps its token.
type Failure struct {
	Was      Ref
	Failures uint32
	Reason   planner.Reason
}

// GiveUp removes a failed job, and releases its source blocks and tombstones for later jobs.
type GiveUp struct {
	Was Ref
	// Return holds the source blocks to retry, as in Completion.
	Return []compaction.Batch
	// Tombstones names the tombstones that are detached from the job. Their waiting time restarts at Decision.Now.
	Tombstones []string
	// Reason has the code GivenUp, Evicted, BadResult or Regrouped.
	Reason planner.Reason
}

// Report is the outcome of one status update.
type Report struct {
	Name   string
	Reason planner.Reason
}

func (j Job) ref() Ref { return Ref{Name: j.Name, Level: j.Level, Revision: j.Revision} }

// Answer builds the response that the worker gets after the decision is applied. It lists the renewed leases first, then each new
// assignment with its job. It does not mention completed jobs. The argument is a function that looks up a job's details by name.
func (d Decision) Answer(job func(name string) (*metastorev1.CompactionJob, error)) (*metastorev1.PollCompactionJobsResponse, error) {
	answer := &metastorev1.PollCompactionJobsResponse{}
	for _, grant := range d.Renew {
		answer.Assignments = append(answer.Assignments, grant.assignment())
	}
	for _, grant := range d.Assign {
		found, err := job(grant.Was.Name)
		if err != nil {
			return nil, fmt.Errorf("read job %s: %w", grant.Was.Name, err)
		}
		answer.CompactionJobs = append(answer.CompactionJobs, found)
		answer.Assignments = append(answer.Assignments, grant.assignment())
	}
	return answer, nil
}

func (g Grant) assignment() *metastorev1.CompactionJobAssignment {
	return &metastorev1.CompactionJobAssignment{Name: g.Was.Name, Token: g.Token, LeaseExpiresAt: int64(g.ExpiresAt)}
}

// WhyJob explains why a job is not being assigned now.
func WhyJob(job Job, config Config, now planner.Time) planner.Reason {
	switch {
	case config.Paused:
		return planner.Reason{Code: planner.Paused}
	case job.Status == InProgress && job.LeaseExpiresAt >= now:
		return planner.Reason{Code: planner.LeaseHeld, At: job.LeaseExpiresAt}
	case config.exhausted(job.Failures):
		return planner.Reason{
			Code: planner.FailuresExhausted, Have: int64(job.Failures), Want: int64(config.FailuresMax),
			At: job.LeaseExpiresAt.Add(config.GiveUpAfter),
		}
	}
	return planner.Reason{Code: planner.WaitingForPoll}
}
