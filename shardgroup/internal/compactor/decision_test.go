package compactor

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// poll decides and applies a poll at a time long after all of the group's blocks were added.
func (g *tableGroup) poll(asked schedule.Request) (d schedule.Decision, filled bool) {
	g.t.Helper()
	var epoch uint64
	if _, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
		epoch = v.LeaderEpoch
		var decided decision
		decided, err = decidePolls(planview.Of(v), schedule.Defaults(), planner.Time(100*time.Hour), []schedule.Request{asked})
		d, filled = decided.Decision, decided.filled && !asked.ReportsOnly
		return err
	}}); err != nil {
		g.t.Fatal(err)
	}
	g.apply(g.command(statemachine.KindIn(g.format, raftlogv1.Kind_KIND_DECIDE_COMPACTION), CompactionDecision(epoch, d)))
	return d, filled
}

func TestNoNewJobsBesideResultsThatTombstonesYieldTo(t *testing.T) {
	for kind, yields := range map[raftlogv1.Kind]bool{raftlogv1.Kind_KIND_IMPORT_TOMBSTONES: false, raftlogv1.Kind_KIND_IMPORT_YIELDING_TOMBSTONES: true} {
		g := newTableGroup(t)
		owned := func(command *raftlogv1.Command) *raftlogv1.Command {
			command.Range = &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1}
			return command
		}
		block := func(level uint32) *metastorev1.BlockMeta {
			return &metastorev1.BlockMeta{Id: ulid.ULID{15: byte(level)}.String(), Tenant: 1, Shard: 1, CompactionLevel: level, StringTable: []string{"", "acme"}}
		}
		g.apply(owned(g.command(raftlogv1.Kind_KIND_ADD_BLOCK, block(1))))
		g.poll(schedule.Request{Capacity: 1})
		d, _ := g.poll(schedule.Request{Capacity: 1})
		named := block(2)
		if !yields {
			named = block(3) // A result with a tombstone that does not yield would be refused.
		}
		g.apply(owned(g.command(kind, &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{
			{Name: "imported: x", Tenant: "acme", Shard: 1, Level: 2, Blocks: []string{named.Id}},
		}})))
		d, filled := g.poll(schedule.Request{Capacity: 1, Updates: []schedule.Update{{
			Name: d.Assign[0].Was.Name, Token: d.Assign[0].Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
			Result: &metastorev1.CompactedBlocks{
				SourceBlocks: &metastorev1.BlockList{Tenant: "acme", Shard: 1, Blocks: []string{block(1).Id}}, NewBlocks: []*metastorev1.BlockMeta{block(2)},
			},
		}}})
		if len(d.Complete) != 1 || filled == yields || (len(d.Create) == 0) != yields {
			t.Errorf("%s: filled %v, %+v", kind, filled, d)
		}
	}
}
