package statemachine

import (
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/deletions"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

const (
	// DeletedServicesMax limits the deleted services of a tenant, because each query of the tenant reads them all.
	DeletedServicesMax = 1000
	// FutileRewritesMax is the number of rewrites in a row that may free nothing. After that, a tenant's blocks are left as they are.
	FutileRewritesMax = 3
)

var errRewrite = errors.New("a rewrite names a tenant and one block, and has neither tombstones nor attempts")

// deleteService records the deletion of a service in the keyspace of the command's range. It changes no block: reads hide the
// service's datasets, so that compaction and rewrites drop them.
func deleteService(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	request := &raftlogv1.DeletedService{}
	if err := errors.Join(request.UnmarshalVT(command.GetPayload()), request.Check()); err != nil {
		return results.Invalid(err), nil
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	if known := u.services[request.GetTenant()]; len(known) >= DeletedServicesMax && known[request.GetService()] == 0 {
		return results.Invalid(fmt.Errorf("the tenant has reached its limit of %d deleted services", DeletedServicesMax)), nil
	}
	if err := deletions.PutServices(u.tx, command.GetRange().GetKeyspace(), request.GetTenant(), u.header.logTime, request); err != nil {
		return nil, err
	}
	u.header.logTime++ // so that jobs created from now on are later than the deletion
	return results.OK(), u.loadDeletions(u.tx)
}

// rewriteBlock creates the job that copies one block without its deleted services. It ignores a block that is gone, is in a job, or
// waits for the retry of a job.
func rewriteBlock(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	job := &raftlogv1.CompactionJob{}
	if err := job.UnmarshalVT(command.GetPayload()); err != nil {
		return results.Invalid(err), nil
	}
	if job.GetTenant() == "" || len(job.GetSources()) != 1 || len(job.GetTombstones()) > 0 || job.GetAttempts() > 0 {
		return results.Invalid(errRewrite), nil
	}
	ids, err := checkRemoval(&raftlogv1.RemoveBlocks{Tenant: job.GetTenant(), Shard: job.GetShard(), Blocks: job.GetSources()}, command.GetRange())
	if err != nil {
		return results.Invalid(err), nil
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
	job.Name, job.Rewrite = metastorev1.JobName(job.GetSources(), job.GetTenant(), job.GetShard(), job.GetLevel()), true
	if existing, err := tables.jobs.Get(job.GetName()); existing != nil || err != nil {
		return results.Already(), err
	}
	free, err := u.hasBlock(job.GetTenant(), job.GetShard(), ids[0])
	if free && job.GetLevel() < queue.Levels {
		free, err = u.allQueued(keyOf(job), ids)
	}
	if !free || err != nil {
		return results.Already(), err
	}
	return results.OK(), (&decided{update: u, compaction: tables}).create(job)
}

// noteRewrite counts the rewrites in a row whose results still hold deleted services. Workers that read metadata from the bucket make
// such results. A job that is older than the tenant's last deletion proves nothing.
func (u *update) noteRewrite(state *raftlogv1.JobState, blocks []*metastorev1.BlockMeta) error {
	if !state.GetJob().GetRewrite() || len(blocks) == 0 {
		return nil
	}
	tenant := state.GetJob().GetTenant()
	row, err := deletions.Row(u.tx, clusterv1.Keyspace_KEYSPACE_TENANT, tenant)
	if row == nil || err != nil || state.GetCreatedAt() <= row.GetServicesAt() {
		return err
	}
	for _, block := range blocks {
		whole, err := u.blocks.Whole(block)
		if err != nil {
			return err
		}
		row.FutileRewrites++
		if u.services.Visible(whole) == whole {
			row.FutileRewrites = 0
		}
	}
	return deletions.Store(u.tx, clusterv1.Keyspace_KEYSPACE_TENANT, tenant, row)
}
