package statemachine_test

import (
	"slices"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// importedYielding imports tombstones that must all be new. From data format 2 on, they spare blocks that arrive later.
func importedYielding(t *testing.T, r *replica, tombstones ...*raftlogv1.Tombstone) {
	t.Helper()
	want(t, imported(t, r, tombstones...), slices.Repeat([]raftlogv1.ImportOutcome{added}, len(tombstones)))
}

// toDelete lists the block ids and the partitions that have tombstones.
func toDelete(t *testing.T, r *replica) (ids []string, partitions []uint64) {
	t.Helper()
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		return v.Tombstones.All(func(held *raftlogv1.Tombstone) bool {
			ids = append(ids, held.GetBlocks()...)
			if len(held.GetBlocks()) == 0 {
				partitions = append(partitions, held.GetPartition())
			}
			return true
		})
	}})
	slices.Sort(ids)
	return ids, partitions
}

// moving returns a block of tenant acme in partition 10, and its transfer from the outbox of its stream.
func moving(t *testing.T) (block *metastorev1.BlockMeta, transfer *raftlogv1.OutgoingTransfer) {
	t.Helper()
	stream, block := claimed(t), inPartition(10, 2, "acme", 1)
	stream.finishJob([]*metastorev1.BlockMeta{inPartition(10, 1, "", 0)}, []*metastorev1.BlockMeta{inPartition(10, 2, "acme", 1)})
	return block, stream.outgoing()[0]
}

// A tombstone is imported into the tenant's group while a block that it names is still in the stream's outbox. When the block
// arrives, queries must find it and its object must stay. The tombstone's other objects are still deleted.
func TestImportedTombstonesYieldToTransfers(t *testing.T) {
	block, transfer := moving(t)
	r, other := claimed(t), inPartition(10, 3, "acme", 1)
	importedYielding(t, r,
		&raftlogv1.Tombstone{Name: "imported: both", Tenant: "acme", Shard: 1, Level: 1, Blocks: []string{block.Id, other.Id}},
		&raftlogv1.Tombstone{Name: "p9", Tenant: "acme", Shard: 1, Partition: partition(9)},
		&raftlogv1.Tombstone{Name: "p10", Tenant: "acme", Shard: 1, Partition: partition(10)},
		&raftlogv1.Tombstone{Name: "p11", Tenant: "acme", Shard: 1, Partition: partition(11)},
		&raftlogv1.Tombstone{Name: "p11 of another shard", Tenant: "acme", Shard: 2, Partition: partition(11)},
	)
	want(t, r.accept(transfer), "[1]")
	want(t, found(t, r, "acme"), []string{block.Id})
	ids, partitions := toDelete(t, r)
	want(t, ids, []string{other.Id})
	want(t, partitions, []uint64{partition(11), partition(9)})
	wantStatus(t, r.apply(addCommand(other)), raftlogv1.Result_STATUS_ALREADY) // the tombstone still keeps this block out
	r.check()
}

// A tombstone that names only the arriving block is dropped entirely.
func TestImportedTombstoneOfOneBlockYields(t *testing.T) {
	block, transfer := moving(t)
	r := claimed(t)
	importedYielding(t, r, &raftlogv1.Tombstone{Name: "imported: one", Tenant: "acme", Shard: 1, Level: 1, Blocks: []string{block.Id}})
	want(t, r.accept(transfer), "[1]")
	want(t, found(t, r, "acme"), []string{block.Id})
	if ids, _ := toDelete(t, r); len(ids) > 0 {
		t.Errorf("still to be deleted: %s", ids)
	}
	r.check()
}

// A tombstone "yields" if it lets a block that arrives later keep its object. Three kinds of tombstones do not yield: those
// imported in data format 1, those that the cluster created itself, and those that were ever assigned to a job. In the last case a
// worker may already have deleted the objects.
func TestTombstonesThatDoNotYield(t *testing.T) {
	for name, hold := range map[string]func(t *testing.T, r *replica, tombstone *raftlogv1.Tombstone){
		"first format": func(t *testing.T, r *replica, tombstone *raftlogv1.Tombstone) {
			r.formats = indexing
			imported(t, r, tombstone)
			r.formats = newest
		},
		"carried": func(t *testing.T, r *replica, tombstone *raftlogv1.Tombstone) {
			importedYielding(t, r, tombstone)
			epoch, token := r.leadership()
			job := &raftlogv1.CompactionJob{Name: "job", Tenant: "acme", Shard: 1, Tombstones: []string{tombstone.Name}}
			r.decide(&raftlogv1.CompactionDecision{LeaderEpoch: epoch, LastToken: token, Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
			// After the release the tombstone waits for a job again, but a worker may already have deleted its objects.
			r.decide(&raftlogv1.CompactionDecision{Release: []*raftlogv1.JobRelease{{Job: &raftlogv1.JobRef{Name: "job", Revision: r.applied}}}},
				raftlogv1.Result_STATUS_OK)
		},
	} {
		t.Run(name, func(t *testing.T) {
			block, transfer := moving(t)
			for _, tombstone := range []*raftlogv1.Tombstone{
				{Name: "imported: x", Tenant: "acme", Shard: 1, Level: 1, Blocks: []string{block.Id}},
				{Name: "p", Tenant: "acme", Shard: 1, Partition: partition(10)},
			} {
				r := claimed(t)
				hold(t, r, tombstone)
				want(t, r.accept(transfer), "[1]")
				if ids := found(t, r, "acme"); len(ids) > 0 {
					t.Errorf("%s: found %s, whose object goes", tombstone.Name, ids)
				}
				r.check()
			}
		})
	}
	t.Run("retention", func(t *testing.T) {
		_, transfer := moving(t)
		r := filledIn(t, indexing, inPartition(11, 1, "acme", 1))
		epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
		r.retain(epoch, expired(listed(t, r)[0]))
		r.formats = newest
		importedYielding(t, r, &raftlogv1.Tombstone{Name: "p10", Tenant: "acme", Shard: 1, Partition: partition(10)})
		want(t, r.accept(transfer), "[1]")
		if ids := found(t, r, "acme"); len(ids) > 0 {
			t.Errorf("found %s, whose object goes", ids)
		}
		if _, partitions := toDelete(t, r); !slices.Equal(partitions, []uint64{partition(10), partition(11)}) {
			t.Errorf("to be deleted: partitions %v", partitions) // one tombstone does not give way to the block, so both must stay
		}
		r.check()
	})
}

// If a block is added to a partition that has an imported tombstone, the block keeps its object. Dead letters and rebuilds rely on
// this.
func TestImportedTombstonesYieldToAdds(t *testing.T) {
	r, block, segment := claimed(t), inPartition(10, 1, "acme", 1), inPartition(10, 2, "", 0)
	importedYielding(t, r, &raftlogv1.Tombstone{Name: "p10", Tenant: "acme", Shard: 1, Partition: partition(10)})
	importedYielding(t, r, &raftlogv1.Tombstone{Name: "segments", Shard: 1, Partition: partition(11)})
	for _, one := range []*metastorev1.BlockMeta{inPartition(11, 1, "acme", 1), block, segment} {
		wantStatus(t, r.apply(addCommand(one)), raftlogv1.Result_STATUS_OK)
	}
	if _, partitions := toDelete(t, r); len(partitions) > 0 {
		t.Errorf("blocks are found whose objects go: partitions %v", partitions)
	}
	r.check()
}

// Another metastore may have made a block from the same sources as a job here, and so with the same id as the job's result. If that
// metastore later compacted its block, the imported tombstone of that block must not delete the result's object.
func TestImportedTombstonesYieldToResults(t *testing.T) {
	source, result := inPartition(10, 1, "acme", 1), inPartition(10, 2, "acme", 2)
	r := claimed(t)
	wantStatus(t, r.apply(addCommand(source)), raftlogv1.Result_STATUS_OK)
	completion := r.startJob([]*metastorev1.BlockMeta{source})
	importedYielding(t, r, &raftlogv1.Tombstone{Name: "imported: x", Tenant: "acme", Shard: 1, Level: 2, Blocks: []string{result.Id}})
	r.completeJob(completion, []*metastorev1.BlockMeta{result})
	want(t, found(t, r, "acme"), []string{result.Id})
	if ids, _ := toDelete(t, r); !slices.Equal(ids, []string{source.Id}) {
		t.Errorf("to be deleted: %s", ids)
	}
	r.check()
}

// One decision completes a job, whose result block cancels a tombstone, and also creates a job for that tombstone. The new job must
// not get the cancelled tombstone.
func TestTombstoneOfANewJobYieldsToAResult(t *testing.T) {
	source, result := inPartition(10, 1, "acme", 1), inPartition(10, 2, "acme", 2)
	r := claimed(t)
	wantStatus(t, r.apply(addCommand(source)), raftlogv1.Result_STATUS_OK)
	completion := r.startJob([]*metastorev1.BlockMeta{source})
	completion.Job.Revision, completion.Blocks = r.applied, []*metastorev1.BlockMeta{result}
	importedYielding(t, r, &raftlogv1.Tombstone{Name: "imported: x", Tenant: "acme", Shard: 1, Level: 2, Blocks: []string{result.Id}})
	epoch, token := r.leadership()
	r.decide(&raftlogv1.CompactionDecision{
		LeaderEpoch: epoch, LastToken: token, Complete: []*raftlogv1.JobCompletion{completion},
		Create: []*raftlogv1.CompactionJob{{Name: "job", Tenant: "acme", Shard: 1, Tombstones: []string{"imported: x"}}},
	}, raftlogv1.Result_STATUS_OK)
	want(t, found(t, r, "acme"), []string{result.Id})
	if ids, _ := toDelete(t, r); !slices.Equal(ids, []string{source.Id}) {
		t.Errorf("to be deleted: %s", ids)
	}
	r.decide(&raftlogv1.CompactionDecision{
		LeaderEpoch: epoch, LastToken: token, Release: []*raftlogv1.JobRelease{{Job: &raftlogv1.JobRef{Name: "job", Revision: r.applied}}},
	}, raftlogv1.Result_STATUS_OK)
	r.check()
}
