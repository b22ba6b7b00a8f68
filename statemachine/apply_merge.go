package statemachine

import (
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

var errMerge = errors.New("a merge names a tenant, and two or more of its blocks")

// mergeBlocks creates the job that merges blocks of the last level and of one partition. It changes nothing if one of
// the blocks is gone, or is in a job.
func mergeBlocks(u *update, command *raftlogv1.Command, request *raftlogv1.RemoveBlocks) (*raftlogv1.Result, error) {
	ids, err := checkRemoval(request, command.GetRange())
	if err != nil {
		return results.Invalid(err), nil
	}
	if request.GetTenant() == "" || len(ids) < 2 {
		return results.Invalid(errMerge), nil
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	if u.header.paused {
		return results.Conflict("compaction is paused"), nil
	}
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	job := &raftlogv1.CompactionJob{Tenant: request.GetTenant(), Shard: request.GetShard(), Level: queue.Levels, Merge: true}
	if others, err := u.mergesWith(job.Tenant, job.Shard, ids); len(others) > 0 || err != nil {
		return results.Already(), err
	}
	found, err := listedBlocks(u, index.KeyOf(ids[0], job.Tenant, job.Shard), ids)
	if len(found) < len(ids) || err != nil {
		return results.Already(), err
	}
	for _, block := range found {
		if busy, err := isBusy(u, keyOf(job), block.ID); busy || block.Level != job.Level || err != nil {
			return results.Already(), err
		}
		job.Sources = append(job.Sources, block.ID.String())
	}
	job.Name = metastorev1.JobName(job.Sources, job.Tenant, job.Shard, job.Level)
	return results.OK(), (&decided{update: u, compaction: tables}).create(job)
}

// mergesWith returns the merges that have one of the blocks as a source.
func (u *update) mergesWith(tenant string, shard uint32, ids []ulid.ULID) ([]*raftlogv1.JobState, error) {
	merges, err := u.tables.jobs.Merges(tenant, shard)
	return slices.DeleteFunc(merges, func(state *raftlogv1.JobState) bool {
		return !slices.ContainsFunc(ids, func(id ulid.ULID) bool { return slices.Contains(state.Job.Sources, id.String()) })
	}), err
}

// freeFromMerges cancels the merges of the given blocks that no worker is running, because a merge can wait for days.
// It returns the sources of the merges that do run.
func (u *update) freeFromMerges(tenant string, shard uint32, ids []ulid.ULID) (busy []string, err error) {
	merges, err := u.mergesWith(tenant, shard, ids)
	for _, state := range merges {
		if state.GetLeaseExpiresAt() >= u.header.logTime {
			busy = append(busy, state.Job.Sources...)
		} else if err := u.removeJob(state, nil); err != nil {
			return nil, err
		}
	}
	return busy, err
}
