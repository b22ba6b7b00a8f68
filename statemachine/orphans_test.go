package statemachine_test

import (
	"math"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// swept applies an empty sweep, which makes a group enter the data format of its sweeps.
func (r *replica) swept() *replica {
	epoch, _ := r.leadership()
	wantStatus(r.t, r.apply(r.retention(&raftlogv1.RetentionDecision{LeaderEpoch: epoch})), raftlogv1.Result_STATUS_OK)
	return r
}

// reportDone gives a tombstone to a job, and completes the job. It returns the tombstone, or nil if it is gone.
func (r *replica) reportDone(name string) (held *raftlogv1.Tombstone) {
	r.t.Helper()
	_, token := r.leadership()
	job := &raftlogv1.CompactionJob{Name: "cleanup", Tombstones: []string{name}}
	r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
	lease := &raftlogv1.JobLease{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}, Token: token + 1}
	r.decide(&raftlogv1.CompactionDecision{Assign: []*raftlogv1.JobLease{lease}}, raftlogv1.Result_STATUS_OK)
	done := []*raftlogv1.JobCompletion{{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}, Token: token + 1}}
	r.decide(&raftlogv1.CompactionDecision{Complete: done, AwaitConfirmation: true}, raftlogv1.Result_STATUS_OK)
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
		held, err = v.Tombstones.Get(name)
		return err
	}})
	return held
}

// buriedFolder returns a group with the tombstone "last" for partition 10 of the tenant acme.
func buriedFolder(t *testing.T) *replica {
	r := claimed(t, clusterv1.MaxFormat).swept()
	imported(t, r, &raftlogv1.Tombstone{Name: "last", Tenant: "acme", Shard: 1, Partition: partition(10)})
	return r
}

func TestLastTombstoneHasTenAttempts(t *testing.T) {
	r := buriedFolder(t)
	for attempt := 1; attempt <= 10; attempt++ {
		want(t, r.reportDone("last") == nil, attempt == 10)
	}

	r = buriedFolder(t)
	wantStatus(t, r.apply(addCommand(inPartition(11, 1, "acme", 3))), raftlogv1.Result_STATUS_OK)
	if r.reportDone("last") != nil {
		t.Error("the tombstone is kept, although that of the newer block will cover its objects")
	}
}

// This tests the invariant no-adds-under-deletion.
func TestNoAddsUnderDeletion(t *testing.T) {
	r := buriedFolder(t)
	r.reportDone("last")
	job := &raftlogv1.CompactionJob{Name: "again", Tombstones: []string{"last"}}
	r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
	late := &raftlogv1.ConfirmDeletions{Gone: []*raftlogv1.GoneObjects{{Tombstone: "last"}}}
	wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, late)), raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.apply(addCommand(inPartition(10, 1, "acme", 3))), raftlogv1.Result_STATUS_INVALID)
	wantStatus(t, r.apply(addCommand(inPartition(9, 2, "acme", 3))), raftlogv1.Result_STATUS_INVALID)
	want(t, len(found(t, r, "acme")), 0)
	wantStatus(t, r.apply(addCommand(inPartition(11, 3, "acme", 3))), raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.apply(addCommand(inPartition(10, 4, "other", 3))), raftlogv1.Result_STATUS_OK)
}

// Nodes of earlier releases apply the same log, so the rules of no-adds-under-deletion must wait for their data format.
func TestOlderFormatsKeepTheirRulesUnderDeletion(t *testing.T) {
	r := claimed(t, clusterv1.TwelfthFormat).swept()
	imported(t, r, &raftlogv1.Tombstone{Name: "acme", Tenant: "acme", Shard: 1, Partition: partition(10)},
		&raftlogv1.Tombstone{Name: "gone", Tenant: "gone", Shard: 1, Partition: partition(10)})
	r.deleteTenant("gone", 12*partitionMillis)
	r.reportDone("gone")
	job := &raftlogv1.CompactionJob{Name: "again", Tombstones: []string{"acme", "gone"}}
	r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.apply(addCommand(inPartition(10, 1, "acme", 3))), raftlogv1.Result_STATUS_OK)
	late := &raftlogv1.ConfirmDeletions{Gone: []*raftlogv1.GoneObjects{{Tombstone: "gone"}}}
	wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, late)), raftlogv1.Result_STATUS_OK)
	want(t, r.heldNames(), []string{"acme"})
}

// This tests the invariant retries-yield.
func TestRetriedTombstoneYields(t *testing.T) {
	r := buriedFolder(t)
	r.reportDone("last")
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		undone, err := v.Undoable(&raftlogv1.RetentionUndo{Since: math.MinInt64 / 2})
		want(t, undone.GetIndexShards()+undone.GetLate(), 0) // An undo must not promise objects that a worker has deleted.
		return err
	}})
	wantStatus(t, r.apply(addCommand(inPartition(9, 1, "acme", 3))), raftlogv1.Result_STATUS_OK)
	want(t, len(r.heldNames()), 0)
	want(t, len(found(t, r, "acme")), 1)
	want(t, vacant(t, r), []uint64{partition(10)})

	r = buriedFolder(t)
	r.deleteTenant("acme", 12*partitionMillis)
	if held := r.reportDone("last"); held == nil || held.Yields {
		t.Errorf("the tombstone of a deleted tenant is %v", held)
	}
}

// vacant returns the partitions of the vacant index shards.
func vacant(t *testing.T, r *replica) (partitions []uint64) {
	r.check()
	for _, info := range listed(t, r) {
		if info.Vacant {
			partitions = append(partitions, info.Partition)
		}
	}
	return partitions
}

// Workers may have failed to delete sources that the deletion's tombstones do not name.
func TestDeletionKeepsTheFolderDue(t *testing.T) {
	for format, due := range map[uint32][]uint64{clusterv1.TwelfthFormat: nil, clusterv1.MaxFormat: {partition(10), partition(11)}} {
		r := filledIn(t, []uint32{format}, inPartition(10, 1, "acme", 3), inPartition(11, 1, "acme", 3), inPartition(13, 1, "acme", 3))
		r.swept()
		for range 2 {
			r.deleteTenant("acme", 12*partitionMillis)
			want(t, vacant(t, r), due)
			want(t, len(found(t, r, "acme")), 1)
		}
	}

	r := filledIn(t, newest, inPartition(10, 1, "acme", 3), inPartition(10, 9, "acme", 3)).swept()
	want(t, r.deleteTenant("acme", 10*partitionMillis+5), 1)
	want(t, len(vacant(t, r)), 0) // The index shard stays anyway.
}

// A source that was never indexed has no index shard whose tombstone would cover it.
func TestJobKeepsThePartitionOfItsLastSourceDue(t *testing.T) {
	for last, due := range map[int][]uint64{10: nil, 11: {partition(11)}} {
		sources := []*metastorev1.BlockMeta{inPartition(10, 1, "acme", 1), inPartition(last, 2, "acme", 1)}
		r := claimed(t).swept()
		r.acceptUnindexed(sources...)
		done := runningJob(t, r, r.apply(claim("a", 1)).GetLeaderEpoch(), sources...)
		done.Blocks = []*metastorev1.BlockMeta{inPartition(10, 9, "acme", 2)}
		r.decide(&raftlogv1.CompactionDecision{Complete: []*raftlogv1.JobCompletion{done}}, raftlogv1.Result_STATUS_OK)
		want(t, vacant(t, r), due)
	}
}
