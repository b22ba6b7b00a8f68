package statemachine

import (
	"slices"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

// ofDeletedTenant reports whether a tombstone's objects may hold data of a deleted tenant or service. That is the case if the
// objects were created before a deletion in their tenant. For segments, a deletion in any tenant counts.
//
// For a tombstone of a whole partition, the result is true only if the deletion covers that whole partition. Otherwise new blocks
// could still be added to the partition, and running the tombstone again would delete their objects.
func (u *update) ofDeletedTenant(t *raftlogv1.Tombstone) bool {
	if len(u.deleted)+len(u.services) == 0 || t.GetTenant() == "" && t.CoversPartition() {
		return false
	}
	created := (t.GetPartition() + index.PartitionSeconds) * 1000
	if !t.CoversPartition() {
		oldest, err := ulid.ParseStrict(slices.Min(t.GetBlocks()))
		if err != nil {
			return false // cannot happen: stored tombstones hold only valid ids
		}
		created = oldest.Time()
		if created > u.lastCutoff {
			return false
		}
		if u.services.Covers(t.GetTenant(), created) {
			return true
		}
	}
	if t.GetTenant() == "" {
		for _, until := range u.deleted.Hidden() {
			if created <= until {
				return true
			}
		}
		return false
	}
	for _, tenants := range u.deleted {
		if until, deleted := tenants[t.GetTenant()]; deleted && created <= until {
			return true
		}
	}
	return false
}

// lastChanceAttempts bounds how often workers get a folder's last tombstone, so that such tombstones do not pile up
// while workers may not delete.
const lastChanceAttempts = 10

// isLastChance reports whether a tombstone covers a partition of a folder without live blocks, and has attempts left.
// No later tombstone may then collect the objects that a worker fails to delete (invariant retries-yield).
func (u *update) isLastChance(t *raftlogv1.Tombstone) (bool, error) {
	if !t.CoversPartition() || t.GetReports()+1 >= lastChanceAttempts || !clusterv1.FeatureOrphanCollection.In(u.header.format) {
		return false, nil
	}
	_, live, err := u.index.OldestLive(t.GetTenant(), t.GetShard())
	return !live, err
}

// confirmDeletions updates tombstones whose objects are confirmed to be gone from the bucket. It takes these objects off the
// tombstones, and drops each tombstone that becomes empty. It skips tombstones that no worker has reported as done yet, and
// tombstones of ranges that are moving. There is no confirmation for segments that retention removed before they were compacted.
func confirmDeletions(u *update, _ *raftlogv1.Command, request *raftlogv1.ConfirmDeletions) (*raftlogv1.Result, error) {
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	for _, gone := range request.GetGone() {
		held, err := tables.tombstones.Get(gone.GetTombstone())
		if err != nil {
			return nil, err
		}
		if !held.AwaitsConfirmation() || u.decides(held.GetTenant(), held.GetShard()) != nil {
			continue
		}
		// A worker has got the partition's tombstone again, so it must go on refusing adds until the job is done.
		if held.CoversPartition() && held.Assigned() && clusterv1.FeatureOrphanCollection.In(u.header.format) {
			continue
		}
		confirmed := slices.Sorted(slices.Values(gone.GetBlocks()))
		rest := proto.CloneOf(held)
		rest.Blocks = slices.DeleteFunc(rest.Blocks, func(id string) bool {
			_, found := slices.BinarySearch(confirmed, id)
			return found
		})
		switch {
		case len(rest.GetBlocks()) == 0:
			err = tables.tombstones.Delete(held)
		case !held.Assigned():
			// Store the tombstone without the confirmed objects. A worker has limited time for each tombstone, and the next worker
			// must not spend that time on objects that are already deleted.
			err = tables.tombstones.Add(rest)
		}
		if err != nil {
			return nil, err
		}
	}
	return results.OK(), nil
}
