package statemachine

import (
	"google.golang.org/protobuf/proto"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// retriedMax limits the jobs, and the batches, that one command retries.
const retriedMax = 1000

// retryFailed resets the failed jobs that no worker is running, and makes the batches of failed jobs due. A batch keeps
// its number of attempts, so one that fails again is halved and waits as before. Moving ranges are left out.
func retryFailed(u *update, _ *raftlogv1.Command) (*raftlogv1.Result, error) {
	if _, err := u.openCompaction(); err != nil {
		return nil, err
	}
	failed, err := u.failedJobs()
	if err != nil {
		return nil, err
	}
	batches, err := u.waitingBatches()
	if err != nil || len(failed)+len(batches) == 0 {
		return results.Already(), err
	}
	for _, state := range failed {
		if err := u.retryJob(state); err != nil {
			return nil, err
		}
	}
	for _, batch := range batches {
		ids, err := parseIDs(batch.GetBlocks())
		if err != nil {
			return nil, err
		}
		if err := u.tables.queue.TakeBatch(batch.Key, ids[0]); err != nil {
			return nil, err
		}
		batch.NotBefore = u.header.logTime
		if err := u.tables.queue.Return(batch.Key, ids, batch.BlockBatch); err != nil {
			return nil, err
		}
	}
	return results.OK(), nil
}

func (u *update) failedJobs() (failed []*raftlogv1.JobState, err error) {
	for level := range uint32(jobs.MergeRank + 1) {
		for _, inProgress := range []bool{false, true} {
			for state, err := range jobs.NewView(u.tx).List(level, inProgress, 1) {
				if err != nil || len(failed) == retriedMax {
					return failed, err
				}
				if state.GetLeaseExpiresAt() < u.header.logTime && u.decides(state.Job.GetTenant(), state.Job.GetShard()) == nil {
					failed = append(failed, state)
				}
			}
		}
	}
	return failed, nil
}

func (u *update) waitingBatches() (batches []queue.Returned, err error) {
	for level := range uint32(queue.Levels) {
		for batch, err := range queue.NewView(u.tx).Returned(level) {
			if err != nil || len(batches) == retriedMax {
				return batches, err
			}
			if batch.GetNotBefore() > u.header.logTime && u.decides(batch.Tenant, batch.Shard) == nil {
				batches = append(batches, batch)
			}
		}
	}
	return batches, nil
}

// retryJob unassigns a job, and resets its failures.
func (u *update) retryJob(was *raftlogv1.JobState) error {
	is := proto.CloneOf(was)
	is.InProgress = false
	is.LeaseExpiresAt = 0
	is.Failures = 0
	is.Revision = u.header.applied
	return u.tables.jobs.Put(was, is)
}
