package statemachine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// RemovalMax limits the blocks in one removal, so that applying the command is quick.
const RemovalMax = 1000

var errRemoval = errors.New("malformed removal")

// removeBlocks atomically removes blocks from the index and the queue, and adds tombstones for their objects. The blocks cannot
// be added again while the tombstones exist. Blocks that are not indexed are skipped, including blocks in an outbox. So a repeat
// changes nothing, and no unrelated object is deleted.
//
// Blocks that are sources of a job are not removed, because a job that loses a source has its results deleted (see complete). That
// could destroy data: result ids are derived from the sources, so another metastore may have already written results with the same
// ids, and those objects may be the only copy of the data.
//
// FORGET_BLOCKS differs in two ways. It adds no tombstones, so the blocks can be added again from their objects. And it cancels
// the jobs that have one of the blocks as a source, because the job of a dead worker would never end while compaction is paused.
// FORGET_REPLACED_BLOCKS does the same, and also records all the ids as replaced, even those that were not indexed.
func removeBlocks(u *update, command *raftlogv1.Command, request *raftlogv1.RemoveBlocks) (*raftlogv1.Result, error) {
	ids, err := checkRemoval(request, command.GetRange())
	if err != nil {
		return results.Invalid(err), nil
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	if _, err := u.openCompaction(); err != nil {
		return nil, err
	}
	head, err := u.startedHead(request.GetTenant(), request.GetShard())
	if head != nil && slices.ContainsFunc(ids, head.Has) {
		err = u.indexBlocksOf(head)
	}
	if err != nil {
		return nil, err
	}
	if u.keepsObjects {
		if err := u.endJobsWith(request, ids); err != nil {
			return nil, err
		}
	}
	outcome, err := u.remove(request.GetTenant(), request.GetShard(), ids, !u.keepsObjects)
	if err != nil {
		return nil, err
	}
	if u.remembers {
		if head != nil {
			head.Raise(ids[len(ids)-1])
		}
		gone := slices.DeleteFunc(ids, func(id ulid.ULID) bool { return slices.Contains(outcome.GetBusy(), id.String()) })
		if err := u.tables.replaced.Remember(replaced.Owner{Tenant: request.GetTenant(), Shard: request.GetShard()}, gone, u.header.logTime); err != nil {
			return nil, err
		}
	}
	return succeeded(outcome)
}

// endJobsWith cancels the jobs that have one of the blocks as a source. The ids must be sorted.
func (u *update) endJobsWith(r *raftlogv1.RemoveBlocks, ids []ulid.ULID) error {
	named := func(source string) bool {
		id, err := ulid.ParseStrict(source)
		_, found := slices.BinarySearchFunc(ids, id, ulid.ULID.Compare)
		return err == nil && found
	}
	keyspace, point := clusterv1.BlockPoint(r.GetTenant(), r.GetShard())
	states, err := u.jobsOf(&clusterv1.Range{Keyspace: keyspace, Lo: point, Hi: point + 1})
	for _, state := range states {
		if job := state.GetJob(); err == nil && job.GetTenant() == r.GetTenant() && job.GetShard() == r.GetShard() && slices.ContainsFunc(job.GetSources(), named) {
			err = u.cancelJob(state)
		}
	}
	return err
}

// checkRemoval checks that the blocks are in the part of the hash space that the command names. It returns the ids sorted and without duplicates.
func checkRemoval(r *raftlogv1.RemoveBlocks, span *clusterv1.RangeRef) ([]ulid.ULID, error) {
	if n := len(r.GetBlocks()); n == 0 || n > RemovalMax {
		return nil, fmt.Errorf("%w: it names %d blocks, but must name 1 to %d", errRemoval, n, RemovalMax)
	}
	if n := len(r.GetTenant()); n > metastorev1.MaxTenantBytes {
		return nil, fmt.Errorf("%w: the tenant's name has %d bytes, at most %d are allowed", errRemoval, n, metastorev1.MaxTenantBytes)
	}
	keyspace, point := clusterv1.BlockPoint(r.GetTenant(), r.GetShard())
	if span.GetKeyspace() != keyspace || !span.Contains(point) {
		return nil, ErrWrongSpan
	}
	ids, err := parseIDs(r.GetBlocks())
	if err != nil {
		return nil, err
	}
	slices.SortFunc(ids, ulid.ULID.Compare)
	return slices.Compact(ids), nil
}

func (u *update) remove(tenant string, shard uint32, ids []ulid.ULID, withTombstones bool) (*raftlogv1.RemovalOutcome, error) {
	outcome, removed := &raftlogv1.RemovalOutcome{}, map[ulid.ULID]bool{}
	d := &deletion{update: u, tenant: tenant}
	merging, err := u.freeFromMerges(tenant, shard, ids)
	if err != nil {
		return nil, err
	}
	// The ids are sorted, so the ids of each partition are adjacent.
	for len(ids) > 0 {
		key := index.KeyOf(ids[0], tenant, shard)
		n := slices.IndexFunc(ids, func(id ulid.ULID) bool { return index.KeyOf(id, tenant, shard) != key })
		if n < 0 {
			n = len(ids)
		}
		found, err := listedBlocks(u, key, ids[:n])
		if err != nil {
			return nil, err
		}
		var gone []index.Listed
		for _, block := range found {
			busy, err := isBusy(u, queue.Key{Tenant: tenant, Shard: shard, Level: block.Level}, block.ID)
			if err != nil {
				return nil, err
			}
			if busy || slices.Contains(merging, block.ID.String()) {
				outcome.Busy = append(outcome.Busy, block.ID.String())
				continue
			}
			before := u.header.objectBytes
			if _, err := u.removeBlock(key, block.ID); err != nil {
				return nil, err
			}
			gone, removed[block.ID] = append(gone, block), true
			outcome.Removed = append(outcome.Removed, block.ID.String())
			outcome.ObjectBytes += before - u.header.objectBytes
		}
		if withTombstones {
			if err := d.addTombstones(key, gone); err != nil {
				return nil, err
			}
		}
		ids = ids[n:]
	}
	if len(removed) == 0 {
		return outcome, nil
	}
	return outcome, u.tables.queue.Forget(tenant, shard, func(id ulid.ULID) bool { return removed[id] })
}

// listedBlocks returns the blocks of an index shard that have one of the ids, sorted by id.
func listedBlocks(u *update, key index.ShardKey, ids []ulid.ULID) ([]index.Listed, error) {
	if !slices.ContainsFunc(ids, func(id ulid.ULID) bool { return u.index.Has(key, id) }) {
		return nil, nil
	}
	all, err := u.index.List(key)
	found := slices.DeleteFunc(all, func(block index.Listed) bool {
		_, asked := slices.BinarySearchFunc(ids, block.ID, ulid.ULID.Compare)
		return !asked
	})
	slices.SortFunc(found, func(a, b index.Listed) int { return a.ID.Compare(b.ID) })
	return found, err
}

// isBusy reports whether an indexed block is the source of a job. Below the last compaction level, every block is either queued or in
// a job. For a block of the last level, only a rewrite counts; merges are found by mergesWith.
func isBusy(u *update, key queue.Key, id ulid.ULID) (bool, error) {
	if key.Level >= queue.Levels {
		state, err := u.tables.jobs.Get(metastorev1.JobName([]string{id.String()}, key.Tenant, key.Shard, key.Level))
		return state != nil, err
	}
	waits, err := u.tables.queue.Waits(key, id)
	return !waits, err
}
