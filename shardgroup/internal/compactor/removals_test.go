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
