package statemachine_test

import (
	"slices"
	"strings"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

func removal(tenant string, shard uint32, ids ...string) *raftlogv1.Command {
	c := command(raftlogv1.Kind_KIND_REMOVE_BLOCKS, &raftlogv1.RemoveBlocks{Tenant: tenant, Shard: shard, Blocks: ids})
	c.Range = pointRef(tenant, shard)
	return c
}

func (r *replica) remove(tenant string, shard uint32, ids ...string) *raftlogv1.RemovalOutcome {
	r.t.Helper()
	result := r.apply(removal(tenant, shard, ids...))
	wantStatus(r.t, result, raftlogv1.Result_STATUS_OK)
	outcome := &raftlogv1.RemovalOutcome{}
	if err := outcome.UnmarshalVT(result.GetPayload()); err != nil {
		r.t.Fatal(err)
	}
	return outcome
}

func (r *replica) tombstones() map[string]*raftlogv1.Tombstone {
	byBlock := map[string]*raftlogv1.Tombstone{}
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		return v.Tombstones.All(func(t *raftlogv1.Tombstone) bool {
			for _, id := range t.GetBlocks() {
				byBlock[id] = t
			}
			return true
		})
	}})
	return byBlock
}

// Removed blocks leave the index and the queue, get a tombstone of their level, and cannot be added again. Other blocks stay,
// including those of another tenant with the same id.
func TestRemoveBlocks(t *testing.T) {
	one, two, other := inPartition(10, 1, "acme", 1), inPartition(12, 2, "acme", 3), inPartition(10, 3, "acme", 1)
	sameID, segment := inPartition(10, 1, "other", 1), inPartition(10, 1, "", 0)
	one.Size, two.Size = 100, 20
	r := filled(t, one, two, other, sameID, segment)
	outcome := r.remove("acme", 1, two.Id, one.Id, two.Id, inPartition(11, 9, "", 0).Id)
	if !slices.Equal(outcome.Removed, []string{one.Id, two.Id}) || outcome.ObjectBytes != 120 {
		t.Errorf("%v", outcome)
	}
	want(t, found(t, r, "acme"), []string{segment.Id, other.Id})
	want(t, found(t, r, "other"), []string{sameID.Id})
	want(t, r.status().Blocks, 3)
	graves := r.tombstones()
	want(t, len(graves), 2)
	for _, block := range []*metastorev1.BlockMeta{one, two} {
		if grave := graves[block.Id]; grave.GetTenant() != "acme" || grave.GetShard() != 1 || grave.GetLevel() != block.CompactionLevel {
			t.Errorf("the tombstone of %s is %v", block.Id, grave)
		}
	}
	before := stored(t, r)
	if strings.Contains(before, "queued "+one.Id) || !strings.Contains(before, other.Id) {
		t.Errorf("the queue holds\n%s", before)
	}
	// Repeating the removal or the adds changes nothing.
	want(t, len(r.remove("acme", 1, one.Id, two.Id).Removed), 0)
	wantStatus(t, r.apply(addCommand(one)), raftlogv1.Result_STATUS_ALREADY)
	wantStatus(t, r.apply(addCommand(two)), raftlogv1.Result_STATUS_ALREADY)
	if after := stored(t, r); after != before {
		t.Errorf("a repeat changed the tables from\n%s\nto\n%s", before, after)
	}
	want(t, r.remove("", 1, segment.Id).Removed, []string{segment.Id})
	r.check()
}

// A job's source blocks cannot be removed. If they were, the objects of the job's results would be deleted, and any live block with
// the same id as a result would lose its object. Blocks that a job has returned can be removed.
func TestRemovalsSpareSourcesOfJobs(t *testing.T) {
	first, second, free := inPartition(10, 1, "acme", 1), inPartition(10, 2, "acme", 1), inPartition(10, 3, "acme", 1)
	r := filled(t, first, second, free)
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	completion := runningJob(t, r, epoch, first, second)
	outcome := r.remove("acme", 1, free.Id, second.Id)
	if !slices.Equal(outcome.Removed, []string{free.Id}) || !slices.Equal(outcome.Busy, []string{second.Id}) {
		t.Errorf("%v", outcome)
	}
	want(t, found(t, r, "acme"), []string{first.Id, second.Id})
	completion.Sources, completion.Return = nil, []*raftlogv1.BlockBatch{{Blocks: []string{first.Id, second.Id}, Attempts: 1}}
	r.decide(&raftlogv1.CompactionDecision{LeaderEpoch: epoch, LastToken: 1, Complete: []*raftlogv1.JobCompletion{completion}}, raftlogv1.Result_STATUS_OK)
	want(t, r.remove("acme", 1, second.Id).Removed, []string{second.Id})
	if tables := stored(t, r); strings.Count(tables, second.Id) != 1 || !strings.Contains(tables, first.Id) {
		t.Errorf("the batch is not without it, or gone:\n%s", tables)
	}
	r.check()
}

func TestForgettingEndsJobs(t *testing.T) {
	first, second := inPartition(10, 1, "acme", 1), inPartition(10, 2, "acme", 1)
	r := filled(t, first, second)
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	late := runningJob(t, r, epoch, first, second)
	forget := removal("acme", 1, second.Id)
	forget.Kind = raftlogv1.Kind_KIND_FORGET_BLOCKS
	wantStatus(t, r.apply(forget), raftlogv1.Result_STATUS_OK)
	r.decide(&raftlogv1.CompactionDecision{LeaderEpoch: epoch, LastToken: 1, Complete: []*raftlogv1.JobCompletion{late}}, raftlogv1.Result_STATUS_CONFLICT)
	want(t, found(t, r, "acme"), []string{first.Id})
	want(t, len(r.tombstones()), 0)
	want(t, r.remove("acme", 1, first.Id).Removed, []string{first.Id}) // the block is no longer in a job
	r.check()
}

func TestRemovalRefusals(t *testing.T) {
	block := inPartition(9, 5, "acme", 1)
	r := filled(t, block)
	before := stored(t, r)
	elsewhere := removal("acme", 1, block.Id)
	elsewhere.Range = pointRef("acme", 2)
	for name, c := range map[string]*raftlogv1.Command{
		"no message":    {Kind: raftlogv1.Kind_KIND_REMOVE_BLOCKS, Payload: []byte{0xff}, Range: pointRef("acme", 1)},
		"nothing":       removal("acme", 1),
		"many":          removal("acme", 1, slices.Repeat([]string{block.Id}, statemachine.RemovalMax+1)...),
		"no id":         removal("acme", 1, block.Id, "x"),
		"a long tenant": removal(strings.Repeat("x", 1<<15), 1, block.Id),
		"another point": elsewhere,
	} {
		if result := r.apply(c); result.GetStatus() != raftlogv1.Result_STATUS_INVALID {
			t.Errorf("%s: %v", name, result)
		}
	}
	stale := removal("acme", 1, block.Id)
	stale.Range.Epoch = 9
	wantStatus(t, r.apply(stale), raftlogv1.Result_STATUS_ROUTE)
	if after := stored(t, r); after != before {
		t.Error("a refusal changed the tables")
	}
}
