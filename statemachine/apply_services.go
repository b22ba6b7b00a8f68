package statemachine

import (
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

const (
	// DeletedServicesMax limits the deleted services of a tenant up to data format 10.
	DeletedServicesMax = 1000
	// deletionBytesMax limits the row of a tenant's deletions, because a range move sends it in one piece.
	deletionBytesMax = 8 << 20
	// FutileRewritesMax is how many consecutive rewrites may fail to remove a deleted service. After that, the tenant's blocks are not rewritten.
	FutileRewritesMax = 3
	// cutoffMargin is how far past a deletion's cutoff time data may reach and still count as deleted. Segments stay open for a while, and clocks differ.
	cutoffMargin = time.Minute
)

var errRewrite = errors.New("a rewrite names a tenant and one block, and has neither tombstones nor attempts")

// deleteService records the deletion of a service in the keyspace of the command's range. It changes no block. Instead, reads hide the
// service's datasets. Workers that ask for a block's metadata therefore leave them out. Those that read footers, as in
// Pyroscope 2.5, copy them unless the job has a filter.
func deleteService(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	request := &raftlogv1.DeletedService{}
	err := request.UnmarshalVT(command.GetPayload())
	if !u.windows { // Replicas of 0.8.0 apply these kinds too, and know no windows.
		request.From, request.To = 0, 0
	}
	if err := errors.Join(err, request.Check()); err != nil {
		return results.Invalid(err), nil
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	row, err := deletions.Row(u.tx, command.GetRange().GetKeyspace(), request.GetTenant())
	if err != nil {
		return nil, err
	}
	if u.services.Cutoff(request) == 0 {
		if err := checkRoom(command.GetKind(), len(u.services[request.GetTenant()]), row); err != nil {
			return results.Invalid(err), nil
		}
	}
	if err := deletions.PutServices(u.tx, command.GetRange().GetKeyspace(), request.GetTenant(), u.header.logTime, request); err != nil {
		return nil, err
	}
	u.header.logTime++ // jobs created from now on must count as later than the deletion
	return results.OK(), u.loadDeletions(u.tx, request.GetTenant())
}

// checkRoom returns an error if a kind of command cannot add one more deleted service to a tenant's row.
func checkRoom(kind raftlogv1.Kind, services int, row *raftlogv1.Deletion) error {
	if kind == raftlogv1.Kind_KIND_DELETE_SERVICE && services >= DeletedServicesMax {
		return fmt.Errorf("the tenant has reached its limit of %d deleted services; to lift it, run: skerry upgrade finalize",
			DeletedServicesMax)
	}
	if kind != raftlogv1.Kind_KIND_DELETE_SERVICE && row.SizeVT() >= deletionBytesMax {
		return fmt.Errorf("the names of the tenant's %d deleted services fill their %d MiB: let retention remove further ones",
			services, deletionBytesMax>>20)
	}
	return nil
}

// refuseLaterData refuses a new block that mixes a service's data from before and after its deletion, as blocks from Pyroscope's metastore can.
// The block's id has the time of its first source, so reads would hide the service's later data too, and a rewrite would destroy that data.
func (u *update) refuseLaterData(block *metastorev1.BlockMeta, id ulid.ULID) (*raftlogv1.Result, error) {
	tenant := block.TenantName()
	if block.GetCompactionLevel() == 0 || len(u.services[tenant]) == 0 {
		return nil, nil
	}
	if listed, err := u.hasBlock(tenant, block.GetShard(), id); listed || err != nil {
		return nil, err
	}
	whole, err := u.blocks.Whole(block)
	rangeOf := func() raftlogv1.Window { return raftlogv1.RangeOf(whole, tenant) }
	for _, d := range whole.GetDatasets() {
		service := whole.StringAt(d.GetName())
		deletion := u.services.Hiding(tenant, service, id.Time(), rangeOf)
		until := time.UnixMilli(int64(deletion.GetUntil())).UTC()
		if deletion != nil && d.GetMaxTime() > until.Add(cutoffMargin).UnixMilli() {
			later := time.UnixMilli(d.GetMaxTime()+1000).UTC().Format(time.RFC3339) +
				deletion.Window().Describe(" -from %s -to %s")
			return results.Invalid(fmt.Errorf("the block has data of the service %q from after its deletion at %s, but its id is older, so that data "+
				"would be deleted too: to accept that, delete the service again with -until %s, which deletes all its data until then, "+
				"and then repeat this command", service, until.Format(time.RFC3339), later)), err
		}
	}
	return nil, err
}

// rewriteBlock creates the job that copies one block without its deleted services. It ignores a block that is gone, is in a job, or
// waits for the retry of a job.
func rewriteBlock(u *update, command *raftlogv1.Command, job *raftlogv1.CompactionJob) (*raftlogv1.Result, error) {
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
	block, err := u.storedBlock(index.KeyOf(ids[0], job.GetTenant(), job.GetShard()), ids[0])
	if err != nil {
		return nil, err
	}
	rangeOf := func() raftlogv1.Window { return raftlogv1.RangeOf(block, job.GetTenant()) }
	for _, service := range job.GetFiltered() { // A filter knows no cutoff or window.
		if u.services.Hiding(job.GetTenant(), service, ids[0].Time(), rangeOf) == nil {
			return results.Invalid(fmt.Errorf("the service %q is not deleted in block %s", service, ids[0])), nil
		}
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
	if merging, err := u.freeFromMerges(job.GetTenant(), job.GetShard(), ids); len(merging) > 0 || err != nil {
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

// noteRewrite counts consecutive rewrites whose results still hold deleted services, as happens if workers read footers
// and apply no filter. It ignores a job that was created before the last deletion of one of the tenant's services,
// because that job could not know of the deletion.
func (u *update) noteRewrite(state *raftlogv1.JobState, blocks []*metastorev1.BlockMeta) error {
	if !state.GetJob().GetRewrite() || len(blocks) == 0 {
		return nil
	}
	tenant := state.GetJob().GetTenant()
	row, err := deletions.Row(u.tx, clusterv1.Keyspace_KEYSPACE_TENANT, tenant)
	if row == nil || err != nil || state.GetCreatedAt() <= row.GetServicesAt() {
		return err
	}
	before := row.FutileRewrites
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
	if row.FutileRewrites == before {
		return nil
	}
	return deletions.Store(u.tx, clusterv1.Keyspace_KEYSPACE_TENANT, tenant, row)
}
