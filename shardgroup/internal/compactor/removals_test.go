package compactor

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// blockAt returns a block of the tenant acme whose id has the given time. At level 0 it returns a segment.
func blockAt(millis uint64, level uint32) *metastorev1.BlockMeta {
	id := ulid.MustNew(millis, nil)
	id[15] = byte(level)
	return &metastorev1.BlockMeta{Id: id.String(), Tenant: int32(min(level, 1)), Shard: 1, CompactionLevel: level, StringTable: []string{"", "acme"}}
}

// applyFor applies a command to the range of a tenant, or to that of the segments if the tenant is empty.
func (g *tableGroup) applyFor(tenant string, kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) {
	g.t.Helper()
	command := g.command(kind, payload)
	keyspace, _ := clusterv1.BlockPoint(tenant, 1)
	command.Range = &clusterv1.RangeRef{Keyspace: keyspace, Epoch: 1}
	g.apply(command)
}

func (g *tableGroup) add(level uint32, times ...uint64) {
	g.t.Helper()
	for _, millis := range times {
		block := blockAt(millis, level)
		g.applyFor(block.TenantName(), raftlogv1.Kind_KIND_ADD_BLOCK, block)
	}
}

func (g *tableGroup) inspect(fn func(planview.View) error) {
	g.t.Helper()
	if _, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) error { return fn(planview.Of(v)) }}); err != nil {
		g.t.Fatal(err)
	}
}

// handOut polls until nothing changes, and returns the jobs that workers got.
func (g *tableGroup) handOut() (jobs []*metastorev1.CompactionJob) {
	g.t.Helper()
	for range 20 {
		d, _ := g.poll(schedule.Request{Capacity: 1})
		if d.Empty() {
			return jobs
		}
		g.inspect(func(v planview.View) error {
			response, err := d.Answer(v.WorkerJob)
			jobs = append(jobs, response.GetCompactionJobs()...)
			return err
		})
	}
	g.t.Fatal("the polls never come to rest")
	return nil
}

// sourceTimes describes jobs by the times in the ids of their sources.
func sourceTimes(jobs []*metastorev1.CompactionJob) string {
	var all [][]uint64
	for _, job := range jobs {
		var times []uint64
		for _, id := range job.SourceBlocks {
			times = append(times, ulid.MustParse(id).Time())
		}
		if times != nil {
			all = append(all, times)
		}
	}
	slices.SortFunc(all, slices.Compare)
	return fmt.Sprint(all)
}

func TestNoJobSpansADeletion(t *testing.T) {
	for name, prepare := range map[string]func(*tableGroup){
		"queued":   func(*tableGroup) {},
		"in a job": func(g *tableGroup) { g.poll(schedule.Request{Capacity: 1}) },
		"returned": func(g *tableGroup) {
			cancel := &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_CANCEL_JOB, Job: g.handOut()[0].Name}
			g.apply(g.command(raftlogv1.Kind_KIND_CONTROL_COMPACTION, cancel))
		},
	} {
		g := newTableGroup(t)
		for _, millis := range []uint64{11, 9, 12, 10, 13, 8} {
			g.add(0, millis)
			// This deletion advances log time, so that old and new segments alternate in the queue.
			g.applyFor("", raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: "other", Until: 1})
		}
		prepare(g)
		g.applyFor("", raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: "acme", Until: 10})
		if got, want := sourceTimes(g.handOut()), "[[8 9 10] [11 12 13]]"; got != want {
			t.Errorf("%s: the jobs are %s, want %s", name, got, want)
		}
	}
}

// secondPartition is the start of the second partition, in milliseconds.
const secondPartition = index.PartitionSeconds * 1000

// expire removes the oldest index shard, as a retention sweep does.
func (g *tableGroup) expire() {
	g.t.Helper()
	decision := &raftlogv1.RetentionDecision{LeaderEpoch: 1}
	g.inspect(func(v planview.View) error {
		return v.Index.Partitions(index.ShardKey{}, func(s index.ShardInfo) (bool, error) {
			decision.Shards = []*raftlogv1.ExpiredShard{{Partition: s.Partition, Tenant: s.Tenant, Shard: s.Shard, Revision: s.Revision, Tombstone: "expired"}}
			return false, nil
		})
	})
	g.apply(g.command(raftlogv1.Kind_KIND_SWEEP_RETENTION, &raftlogv1.RetentionSweep{Decision: decision}))
}

// success returns the report of the job that was assigned last. The result's id derives from the first source.
func (g *tableGroup) success(job *metastorev1.CompactionJob) schedule.Request {
	update := schedule.Update{Name: job.Name, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS, Result: &metastorev1.CompactedBlocks{
		SourceBlocks: &metastorev1.BlockList{Tenant: job.Tenant, Shard: 1, Blocks: job.SourceBlocks},
		NewBlocks:    []*metastorev1.BlockMeta{blockAt(ulid.MustParse(job.SourceBlocks[0]).Time(), job.CompactionLevel+1)},
	}}
	g.inspect(func(v planview.View) (err error) {
		update.Token, err = v.LastToken()
		return err
	})
	return schedule.Request{Updates: []schedule.Update{update}}
}

// unchecked is a view that knows of no removals.
type unchecked struct{ schedule.View }

func (unchecked) Outdated(string, []string, []*metastorev1.BlockMeta) (bool, error) {
	return false, nil
}
func (unchecked) Tombstoned(bool, []*metastorev1.BlockMeta) (bool, error) { return false, nil }

// complete completes a job without the leader's checks, as an older release does.
func (g *tableGroup) complete(job *metastorev1.CompactionJob) {
	g.t.Helper()
	var d schedule.Decision
	report := g.success(job)
	g.inspect(func(v planview.View) (err error) {
		d, err = schedule.Poll(unchecked{v}, schedule.Defaults(), 0, report)
		return err
	})
	g.apply(g.command(raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION, CompactionDecision(1, d)))
}

func (g *tableGroup) hasTombstone(block *metastorev1.BlockMeta) (has bool) {
	g.inspect(func(v planview.View) error {
		return v.View.Tombstones.All(func(t *raftlogv1.Tombstone) bool {
			has = slices.Contains(t.Blocks, block.Id)
			return !has
		})
	})
	return has
}

// deletions returns the blocks and the names of the partitions that jobs tell their workers to delete.
func deletions(jobs []*metastorev1.CompactionJob) (all []string) {
	for _, job := range jobs {
		for _, t := range job.Tombstones {
			all = append(all, t.GetBlocks().GetBlocks()...)
			if t.Shard != nil {
				all = append(all, t.Shard.Name)
			}
		}
	}
	return all
}

func TestResultOfExpiredSourcesGetsNoTombstone(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		g := newTableGroup(t)
		g.add(1, secondPartition-1, secondPartition)
		job := g.handOut()[0]
		if deleted {
			g.applyFor("acme", raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: "acme", Until: secondPartition - 1})
		} else {
			g.expire()
		}
		g.poll(g.success(job))
		if has := g.hasTombstone(blockAt(secondPartition-1, 2)); has != deleted {
			t.Errorf("tenant deleted: %v, but the result has a tombstone: %v", deleted, has)
		}
		if got := sourceTimes(g.handOut()); got != "[[21600000]]" {
			t.Errorf("tenant deleted: %v: the next jobs are %s, want one for the remaining source", deleted, got)
		}
	}
}

func TestExpiredSourcesAreNotAssigned(t *testing.T) {
	g := newTableGroup(t)
	g.add(0, secondPartition-1, secondPartition)
	g.poll(schedule.Request{Capacity: 1})
	g.expire()
	if got := sourceTimes(g.handOut()); got != "[[21600000]]" {
		t.Errorf("the jobs are %s, want one for the remaining segment", got)
	}
}

// discardedAndUndone returns a group that has two blocks again, and a tombstone for the result that they give.
func discardedAndUndone(t *testing.T, level uint32) *tableGroup {
	g := newTableGroup(t)
	g.add(level, 1, 2)
	created, _ := g.poll(schedule.Request{Capacity: 1})
	g.expire()
	job := created.Create[0]
	lease := &raftlogv1.JobLease{Job: &raftlogv1.JobRef{Name: job.Name, Revision: g.applied - 1}, Token: 1}
	g.apply(g.command(raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION, &raftlogv1.CompactionDecision{LeaderEpoch: 1, Assign: []*raftlogv1.JobLease{lease}}))
	g.complete(&metastorev1.CompactionJob{Name: job.Name, Tenant: job.Tenant, CompactionLevel: level, SourceBlocks: job.Sources})
	g.apply(g.command(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{}))
	g.add(level, 1, 2)
	if !g.hasTombstone(blockAt(1, level+1)) {
		t.Fatal("the discarded result has no tombstone")
	}
	return g
}

func TestTombstonedResultIsRefused(t *testing.T) {
	for level := range uint32(2) {
		g := discardedAndUndone(t, level)
		d, _ := g.poll(g.success(g.handOut()[0]))
		if len(d.Complete) > 0 || len(d.GiveUp) != 1 || len(d.GiveUp[0].Return) != 2 {
			t.Errorf("level %d: the sources are not returned in halves: %+v", level, d)
		}
	}
}

func TestWorkersGetNoNeededObject(t *testing.T) {
	for level := range uint32(3) {
		if got := deletions(discardedAndUndone(t, level).handOut()); len(got) > 0 {
			t.Errorf("a job of level %d writes %v, and a worker deletes it", level, got)
		}
	}

	g := discardedAndUndone(t, 2) // Jobs of this level carry no tombstones.
	g.poll(schedule.Request{Capacity: 1})
	d, _ := g.poll(schedule.Request{Capacity: 1})
	sources := []string{blockAt(1, 2).Id, blockAt(2, 2).Id}
	g.complete(&metastorev1.CompactionJob{Name: d.Assign[0].Was.Name, Tenant: "acme", CompactionLevel: 2, SourceBlocks: sources})
	if got := deletions(g.handOut()); !slices.Equal(got, sources) {
		t.Errorf("the result is listed, and workers delete %v, want only its sources %v", got, sources)
	}

	for added, want := range map[uint64][]string{2: nil, secondPartition: {"expired"}} {
		g := newTableGroup(t)
		g.format = clusterv1.EleventhFormat // Later formats refuse a block in a partition that is being deleted.
		g.add(3, 1)
		g.expire()
		g.poll(schedule.Request{Capacity: 1}) // The tombstone gets a job, and no longer yields.
		g.add(3, added)
		if got := deletions(g.handOut()); !slices.Equal(got, want) {
			t.Errorf("with a block at %d ms workers delete %v, want %v", added, got, want)
		}
	}
}

func TestLateDeletionSparesNewerSegments(t *testing.T) {
	g := newTableGroup(t)
	g.add(0, 11, 12)
	job := g.handOut()[0]
	g.applyFor("", raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: "acme", Until: 10})
	g.poll(g.success(job))
	again := g.handOut()
	if got := sourceTimes(again); got != "[[11 12]]" {
		t.Fatalf("the next jobs are %s, want the same job again", got)
	}
	if d, _ := g.poll(g.success(again[0])); len(d.Complete) != 1 || g.hasTombstone(blockAt(11, 1)) {
		t.Errorf("the result of the second job is not kept: %+v", d)
	}
}
