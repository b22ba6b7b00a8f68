package statemachine

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/statemachine/tombstones"
)

// complete atomically replaces a job's sources with its results. If a source was removed while the job ran, for example by
// retention, the results contain data that must stay deleted. The results then get a tombstone, and the remaining sources are
// queued again. The same happens if the results cross the window of a deletion.
func (d *decided) complete(completion *raftlogv1.JobCompletion) error {
	state := d.seen[completion.GetJob().GetName()]
	job := state.GetJob()
	sources, err := parseIDs(completion.GetSources())
	if err != nil {
		return err
	}
	missing, err := parseIDs(completion.GetMissing())
	if err != nil {
		return err
	}
	for _, id := range missing {
		if _, err := d.removeBlock(index.KeyOf(id, job.GetTenant(), job.GetShard()), id); err != nil {
			return err
		}
	}
	left := make([]ulid.ULID, 0, len(sources))
	for _, id := range sources {
		head, err := d.holder(job.GetTenant(), job.GetShard(), id)
		present := head != nil
		if !present && err == nil {
			present, err = d.index.Present(index.KeyOf(id, job.GetTenant(), job.GetShard()), id, d.header.applied)
		}
		if err != nil {
			return err
		}
		if present {
			left = append(left, id)
		}
	}
	if err := d.noteRewrite(state, completion.GetBlocks()); err != nil { // must come first: indexing modifies the blocks
		return err
	}
	crosses, err := d.crossesWindow(job, left, completion.GetBlocks())
	if err != nil {
		return err
	}
	switch {
	case len(left) == len(sources) && !crosses:
		before := d.header
		err = d.replace(completion, state, sources)
		if job.GetMerge() && len(sources) > 1 && err == nil {
			err = d.addSavings(job.GetTenant(), before)
		}
	case crosses && len(sources) == 1: // The next job writes the same object, which a tombstone would forbid.
		err = d.discard(job, left, nil)
	default:
		err = d.discard(job, left, completion.GetBlocks())
	}
	if err != nil {
		return err
	}
	if err := d.dropTombstones(job); err != nil {
		return err
	}
	return d.removeJob(state, completion.GetReturn())
}

// replace stores a job's results and removes its sources. If transfers contain their blocks (d.packs), it stores the results first. In the
// opposite order, the index shard would often be empty between the two steps, and an empty index shard restarts its internal numbering.
func (d *decided) replace(completion *raftlogv1.JobCompletion, state *raftlogv1.JobState, sources []ulid.ULID) error {
	if d.packs {
		if err := d.addResults(state, completion.GetBlocks()); err != nil {
			return err
		}
		return d.retire(completion, state.GetJob(), sources)
	}
	if err := d.retire(completion, state.GetJob(), sources); err != nil {
		return err
	}
	return d.addResults(state, completion.GetBlocks())
}

// retire removes a job's sources, and adds a tombstone for them under the job's name.
func (d *decided) retire(completion *raftlogv1.JobCompletion, job *raftlogv1.CompactionJob, sources []ulid.ULID) error {
	for _, id := range sources {
		if _, err := d.removeBlock(index.KeyOf(id, job.GetTenant(), job.GetShard()), id); err != nil {
			return err
		}
	}
	if len(sources) == 0 {
		return nil
	}
	// Unindexed sources have no index shard, and the result is in the partition of the oldest one.
	last := index.KeyOf(slices.MaxFunc(sources, ulid.ULID.Compare), job.GetTenant(), job.GetShard())
	if last.Partition != index.PartitionOf(slices.MinFunc(sources, ulid.ULID.Compare)) {
		if err := d.keepDue(last); err != nil {
			return err
		}
	}
	if d.remembers {
		if err := d.replaced.Remember(replaced.Owner{Tenant: job.GetTenant(), Shard: job.GetShard()}, sources, d.header.logTime); err != nil {
			return err
		}
	}
	return d.addTombstone(&raftlogv1.Tombstone{
		Name: job.GetName(), Tenant: job.GetTenant(), Shard: job.GetShard(), Level: job.GetLevel(),
		Blocks: completion.GetSources(), Since: d.header.logTime, Token: completion.GetToken(),
	})
}

// addResults stores a job's results. Tenant blocks made from segments go to the outbox, where they wait for their transfer to the
// tenant's group. All other results are indexed and queued for the next level.
//
// A tenant block made from segments is discarded in two cases: the tenant was deleted after the job was created, or all source
// segments are older than the deletion. The second case is needed because a worker may read the metadata inside the segment
// objects, which still lists the deleted tenant's datasets. For the same reason it is discarded if no source lists the tenant.
func (d *decided) addResults(state *raftlogv1.JobState, blocks []*metastorev1.BlockMeta) error {
	job := state.GetJob()
	transfers := make(map[string]*raftlogv1.Transfer, len(blocks))
	listed, err := d.tenantsOfOldSegments(job)
	if err != nil {
		return err
	}
	for _, block := range blocks {
		id, err := metastorev1.ParseID(block.GetId())
		if err != nil {
			return err
		}
		tenant, level := block.TenantName(), block.GetCompactionLevel()
		deletion, err := d.deletion(clusterv1.Keyspace_KEYSPACE_STREAM, tenant)
		if err != nil {
			return err
		}
		deleted := deletion != nil && (state.GetCreatedAt() <= deletion.GetAt() || newest(job) <= deletion.GetUntil())
		expired := listed != nil && !listed[tenant]
		if tenant != job.GetTenant() && (deleted || expired) {
			if err := d.discard(job, nil, []*metastorev1.BlockMeta{block}); err != nil {
				return err
			}
			continue
		}
		if tenant != job.GetTenant() {
			transfer := transfers[tenant]
			if transfer == nil {
				transfer = &raftlogv1.Transfer{MadeAt: d.header.logTime, DeletedUntil: deletion.GetUntil()}
			}
			if kept, err := d.keep(transfer, id, block); err != nil {
				return err
			} else if kept {
				transfers[tenant] = transfer
			}
			continue
		}
		if err := d.spare(tenant, block.GetShard(), id); err != nil {
			return err
		}
		added, err := d.fileBlock(index.KeyOf(id, tenant, block.GetShard()), id, block)
		if err != nil {
			return err
		}
		if added && level < queue.Levels {
			if err := d.enqueue(queue.Key{Tenant: tenant, Shard: job.GetShard(), Level: level}, id, d.header.logTime); err != nil {
				return err
			}
		}
	}
	return d.issue(job.GetShard(), transfers)
}

// tenantsOfOldSegments returns the tenants that the index lists in a job's segments. A rebuild adds a shared segment
// without the tenants whose data has expired (invariant removed-stays-removed). That takes at least a
// partition's length, so for the usual job of new segments it reads nothing, and returns nil.
func (d *decided) tenantsOfOldSegments(job *raftlogv1.CompactionJob) (map[string]bool, error) {
	if job.GetTenant() != "" || len(job.GetSources()) == 0 || !d.onlyListed {
		return nil, nil
	}
	sources, err := parseIDs(job.GetSources())
	if err != nil || time.Duration(d.header.logTime-sources[0].Timestamp().UnixNano()) < index.PartitionSeconds*time.Second {
		return nil, err
	}
	listed := map[string]bool{}
	for _, id := range sources {
		source, err := d.storedBlock(index.KeyOf(id, "", job.GetShard()), id)
		if err != nil {
			return nil, err
		}
		for _, dataset := range source.GetDatasets() {
			listed[source.StringAt(dataset.GetTenant())] = true
		}
	}
	return listed, nil
}

// keep adds a block to a transfer, and reports whether it did.
func (d *decided) keep(transfer *raftlogv1.Transfer, id ulid.ULID, block *metastorev1.BlockMeta) (bool, error) {
	if d.packs {
		encoded, err := d.blocks.Encode(block)
		outbox.PackEncoded(transfer, block, encoded)
		return true, err
	}
	return d.keepIndexed(transfer, id, block)
}

// newest returns the creation time of a job's newest source, in Unix milliseconds.
func newest(job *raftlogv1.CompactionJob) (at uint64) {
	for _, text := range job.GetSources() {
		if id, err := ulid.ParseStrict(text); err == nil {
			at = max(at, id.Time())
		}
	}
	return at
}

// issue adds a job's transfers to the outbox, one for each tenant. They all get the stream's next transfer number.
func (d *decided) issue(shard uint32, transfers map[string]*raftlogv1.Transfer) error {
	if len(transfers) == 0 {
		return nil
	}
	if d.bundles {
		err := d.outbox.Bundle(shard)
		if err != nil {
			return err
		}
	}
	x, err := d.outbox.Next(shard)
	if err != nil {
		return err
	}
	for _, tenant := range slices.Sorted(maps.Keys(transfers)) {
		if err := d.outbox.Issue(shard, tenant, x, transfers[tenant]); err != nil {
			return err
		}
	}
	return nil
}

// discard drops a job's results, and queues its remaining sources again. The results get one tombstone for each tenant, because a
// tombstone covers only one tenant.
func (d *decided) discard(job *raftlogv1.CompactionJob, left []ulid.ULID, blocks []*metastorev1.BlockMeta) error {
	for _, id := range left {
		if err := d.enqueue(keyOf(job), id, d.header.logTime); err != nil {
			return err
		}
	}
	byTenant := map[string][]string{}
	for _, block := range blocks {
		if err := d.noteDiscarded(block); err != nil {
			return err
		}
		byTenant[block.TenantName()] = append(byTenant[block.TenantName()], block.GetId())
	}
	for _, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		if err := d.addLateTombstone(tenant, job.GetShard(), job.GetLevel()+1, byTenant[tenant]); err != nil {
			return err
		}
	}
	return nil
}

// addLateTombstone adds a tombstone for the objects of blocks that arrived too late to be indexed.
func (u *update) addLateTombstone(tenant string, shard, level uint32, ids []string) error {
	ids = slices.Sorted(slices.Values(ids))
	return u.addTombstone(&raftlogv1.Tombstone{
		Name:   tombstones.Late + metastorev1.JobName(ids, tenant, shard, level),
		Tenant: tenant, Shard: shard, Level: level, Blocks: ids, Since: u.header.logTime,
	})
}

// dropTombstones removes the tombstones of a completed job. Workers report success before they delete the objects, so the objects
// may still exist. Tombstones of deleted tenants are therefore queued again, until their objects are confirmed to be gone from the
// bucket (see confirmDeletions). So is the last tombstone of a folder, which then yields to new blocks again.
func (d *decided) dropTombstones(job *raftlogv1.CompactionJob) error {
	for _, name := range job.GetTombstones() {
		held, err := d.tombstones.Get(name)
		if err != nil {
			return err
		}
		if held.GetJob() != job.GetName() {
			continue
		}
		last, err := d.isLastChance(held)
		if err != nil {
			return err
		}
		switch {
		case d.awaitsConfirmation && d.ofDeletedTenant(held):
			err = d.tombstones.Report(held, raftlogv1.TombstoneUnconfirmed, d.header.logTime)
		case d.awaitsConfirmation && last:
			err = d.tombstones.Report(held, raftlogv1.TombstoneRetrying, d.header.logTime)
		default:
			err = d.tombstones.Delete(held)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeJob deletes a job. The job's tombstones and the given batches of source blocks go back to waiting for a job. Blocks that
// the group no longer has are left out of the batches.
func (u *update) removeJob(state *raftlogv1.JobState, batches []*raftlogv1.BlockBatch) error {
	tables, err := u.openCompaction()
	if err != nil {
		return err
	}
	job := state.GetJob()
	if err := tables.tombstones.ReleaseAll(job, u.header.logTime); err != nil {
		return err
	}
	if job.GetLevel() >= queue.Levels {
		batches = nil // blocks of the last level have no queue; the leader's next scan finds those that still need a rewrite
	}
	for _, batch := range batches {
		ids, err := parseIDs(batch.GetBlocks())
		if err != nil {
			return err
		}
		left := &raftlogv1.BlockBatch{Attempts: batch.GetAttempts(), NotBefore: batch.GetNotBefore()}
		head, err := u.startedHead(job.GetTenant(), job.GetShard())
		if err != nil {
			return err
		}
		ids = slices.DeleteFunc(ids, func(id ulid.ULID) bool {
			if head != nil && head.Has(id) {
				return head.Queues(id)
			}
			return !u.index.Has(index.KeyOf(id, job.GetTenant(), job.GetShard()), id) || tables.queue.Has(keyOf(job), id)
		})
		if len(ids) == 0 {
			continue
		}
		slices.SortFunc(ids, ulid.ULID.Compare)
		for _, id := range ids {
			left.Blocks = append(left.Blocks, id.String())
		}
		if err := tables.queue.Return(keyOf(job), ids, left); err != nil {
			return err
		}
	}
	u.header.jobs--
	return tables.jobs.Delete(state)
}

// controlCompaction pauses or resumes compaction, or retries or cancels a job, at an operator's request.
func controlCompaction(u *update, _ *raftlogv1.Command, control *raftlogv1.ControlCompaction) (*raftlogv1.Result, error) {
	switch control.GetAction() {
	case raftlogv1.ControlCompaction_ACTION_PAUSE:
		return pauseCompaction(u, true), nil
	case raftlogv1.ControlCompaction_ACTION_RESUME:
		return pauseCompaction(u, false), nil
	case raftlogv1.ControlCompaction_ACTION_RETRY_JOB, raftlogv1.ControlCompaction_ACTION_CANCEL_JOB:
		return controlJob(u, control)
	}
	return results.Invalid(fmt.Errorf("no such action: %s", control.GetAction())), nil
}

func pauseCompaction(u *update, paused bool) *raftlogv1.Result {
	if u.header.paused == paused {
		return results.Already()
	}
	u.header.paused = paused
	return results.OK()
}

func controlJob(u *update, control *raftlogv1.ControlCompaction) (*raftlogv1.Result, error) {
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	was, err := tables.jobs.Get(control.GetJob())
	if err != nil {
		return nil, err
	}
	if was == nil {
		return results.Conflict("there is no job %q", control.GetJob()), nil
	}
	if err := u.decides(was.GetJob().GetTenant(), was.GetJob().GetShard()); err != nil {
		return results.Conflict("job %q: %s: try again", control.GetJob(), err), nil
	}
	if control.GetAction() == raftlogv1.ControlCompaction_ACTION_CANCEL_JOB {
		batch := &raftlogv1.BlockBatch{Blocks: was.GetJob().GetSources(), Attempts: was.GetJob().GetAttempts() + 1, NotBefore: u.header.logTime}
		return results.OK(), u.removeJob(was, []*raftlogv1.BlockBatch{batch})
	}
	if !was.GetInProgress() && was.GetFailures() == 0 {
		return results.Already(), nil
	}
	return results.OK(), u.retryJob(was)
}
