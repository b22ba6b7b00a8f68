package compactor

import (
	"cmp"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// This tests the limits, and the invariant level-1-gets-a-share. Each case makes 13 decisions for four slots.
func TestSlotsOfSegmentsAndBlocks(t *testing.T) {
	for name, c := range map[string]struct {
		limits compaction.Limits
		queues uint32
		want   pace.Jobs
	}{
		"level 1 keeps up":      {compaction.Limits{Segments: 99, Blocks: 99}, 15, pace.Jobs{48, 0}},
		"level 1 is far behind": {compaction.Limits{Segments: 99, Blocks: 99}, 60, pace.Jobs{36, 8}},
		"segments are paced":    {compaction.Limits{Segments: 1, Blocks: 99}, 60, pace.Jobs{12, 36}},
		"both are paced":        {compaction.Limits{Blocks: 2}, 60, pace.Jobs{0, 24}},
	} {
		g := newTableGroup(t)
		for shard := range 60 + c.queues {
			level := shard / 60
			block := &metastorev1.BlockMeta{
				Id: ulid.Make().String(), Tenant: int32(level), Shard: 1 + shard, CompactionLevel: level, StringTable: []string{"", "a"},
			}
			add := g.command(raftlogv1.Kind_KIND_ADD_BLOCK, block)
			keyspace, _ := clusterv1.BlockPoint(block.TenantName(), block.Shard)
			add.Range = &clusterv1.RangeRef{Keyspace: keyspace, Epoch: 1}
			g.apply(add)
		}
		p := &polls{group: &raft.Replica{}, options: Options{Pace: &pace.Pace{}}}
		var got pace.Jobs
		waiting := 0
		for range 13 {
			config, now := schedule.Defaults(), planner.Time(5*time.Hour)
			config.Compaction.Limits = &c.limits
			config.Turns = &p.turns
			var d schedule.Decision
			_, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
				limits, shareErr := p.shareSlots(planview.Of(v), config, now)
				config.Compaction.Limits = limits
				d, err = schedule.Poll(planview.Of(v), config, now, schedule.Request{Capacity: 4})
				return cmp.Or(shareErr, err)
			}})
			if err != nil {
				t.Fatal(err)
			}
			g.apply(g.command(raftlogv1.Kind_KIND_DECIDE_COMPACTION, CompactionDecision(1, d)))
			p.countJobs(d)
			waiting += len(d.Create) - len(d.Assign)
			for _, job := range d.Assign {
				got[pace.ClassOf(job.Was.Level)]++
			}
		}
		if got != c.want || waiting > 8 {
			t.Errorf("%s: %v jobs were assigned, want %v; %d wait", name, got, c.want, waiting)
		}
	}
}
