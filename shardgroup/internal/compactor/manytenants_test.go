package compactor

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/storage/kv"
)

// tableGroup is a group's state machine without Raft. Tests apply entries to it directly.
type tableGroup struct {
	t       *testing.T
	machine *statemachine.Machine
	applied uint64
	// now is the log time of the next entry.
	now planner.Time
	// format is the data format of its polls.
	format uint32
}

// newTableGroup returns a group that owns all tenants and streams, and has a leader.
func newTableGroup(t *testing.T) *tableGroup {
	engine, err := kv.OpenEngine(t.TempDir(), kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	return tableGroupOn(t, engine)
}

// tableGroupOn is like newTableGroup. It closes the engine when the test ends.
func tableGroupOn(t *testing.T, engine *kv.Engine) *tableGroup {
	t.Cleanup(func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	db, err := engine.DB(2)
	if err != nil {
		t.Fatal(err)
	}
	g := &tableGroup{t: t, machine: statemachine.NewData(db, statemachine.NewCache(8<<20)), now: planner.Time(time.Hour)}
	g.format = clusterv1.MaxFormat
	whole := clusterv1.Keyspace_KEYSPACE_TENANT
	g.apply(g.command(raftlogv1.Kind_KIND_INIT_GROUP, &raftlogv1.InitGroup{ClusterId: "c", GroupId: 2, Ranges: []*clusterv1.Range{
		{RangeId: 1, Keyspace: whole, GroupId: 2, Epoch: 1},
		{RangeId: 2, Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, GroupId: 2, Epoch: 1},
	}}), g.command(raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, &raftlogv1.ClaimLeadership{NodeId: "n", Term: 1}))
	return g
}

func (g *tableGroup) apply(commands ...*raftlogv1.Command) {
	g.t.Helper()
	encoded, err := (&raftlogv1.Entry{ProposedAt: uint64(g.now), Commands: commands}).MarshalVT()
	if err != nil {
		g.t.Fatal(err)
	}
	g.applied++
	applied, err := g.machine.Update([]sm.Entry{{Index: g.applied, Cmd: encoded}})
	if err != nil {
		g.t.Fatal(err)
	}
	var results raftlogv1.Results
	if err := results.UnmarshalVT(applied[0].Result.Data); err != nil {
		g.t.Fatal(err)
	}
	for _, result := range results.GetResults() {
		if result.GetStatus() != raftlogv1.Result_STATUS_OK {
			g.t.Fatalf("refused: %v", result)
		}
	}
}

func (g *tableGroup) command(kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) *raftlogv1.Command {
	encoded, err := payload.MarshalVT()
	if err != nil {
		g.t.Fatal(err)
	}
	return &raftlogv1.Command{Kind: kind, Payload: encoded}
}

// With 10,000 tenants of one block each, every block becomes its own job and none is skipped. The cost of a poll depends only on the
// number of jobs that it assigns.
func TestManyTenantsWithOneBlock(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long, and has no goroutines")
	}
	const tenants = 10_000
	g, whole := newTableGroup(t), clusterv1.Keyspace_KEYSPACE_TENANT
	block := func(n int, level uint32) *metastorev1.BlockMeta {
		var id ulid.ULID
		binary.BigEndian.PutUint64(id[8:], uint64(n)<<8|uint64(level))
		return &metastorev1.BlockMeta{Id: id.String(), Tenant: 1, Shard: 1, CompactionLevel: level, StringTable: []string{"", fmt.Sprint("tenant-", n)}}
	}
	var adds []*raftlogv1.Command
	byTenant := map[string]int{}
	for n := range tenants {
		b := block(n, 2)
		byTenant[b.TenantName()] = n
		add := g.command(raftlogv1.Kind_KIND_ADD_BLOCK, b)
		add.Range = &clusterv1.RangeRef{Keyspace: whole, Epoch: 1}
		adds = append(adds, add)
		if len(adds) == 1000 {
			g.apply(adds...)
			adds = adds[:0]
		}
	}

	hint := func(now planner.Time) (levels []*nodev1.LevelBacklog) {
		if _, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
			levels, err = backlog(v, now, schedule.Defaults().Compaction, maxSilentJobs)
			return err
		}}); err != nil {
			t.Fatal(err)
		}
		return levels
	}
	const queued = planner.Time(time.Hour)
	due := queued.Add(schedule.Defaults().Compaction.Levels[2].AgeMax)
	for now, want := range map[planner.Time]int64{due: 0, due.Add(time.Second): int64(due)} {
		if levels := hint(now); len(levels) != 1 || levels[0].GetOldest() != int64(queued) || levels[0].GetDueSince() != want {
			t.Errorf("at %d: %v, want blocks that are due since %d", now, levels, want)
		}
	}

	config, now := schedule.Defaults(), planner.Time(5*time.Hour)
	config.Compaction.TombstonesMax = 0 // no jobs that only delete objects
	ask, done, polls := schedule.Request{Capacity: 256}, 0, 0
	for ; done < tenants; polls++ {
		if polls > 3*tenants/256 {
			t.Fatalf("%d of %d blocks are compacted after %d polls", done, tenants, polls)
		}
		var d schedule.Decision
		var jobs []*metastorev1.CompactionJob
		if _, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			var err error
			if d, err = schedule.Poll(planview.Of(v), config, now, ask); err != nil {
				return err
			}
			answer, err := d.Answer(planview.Of(v).WorkerJob)
			jobs = answer.GetCompactionJobs()
			return err
		}}); err != nil {
			t.Fatal(err)
		}
		done += len(d.Complete)
		g.apply(g.command(statemachine.KindIn(clusterv1.MaxFormat, raftlogv1.Kind_KIND_DECIDE_COMPACTION), CompactionDecision(1, d)))
		ask.Updates = nil
		for i, job := range jobs {
			if len(job.GetSourceBlocks()) != 1 {
				t.Fatalf("job %v", job)
			}
			ask.Updates = append(ask.Updates, schedule.Update{
				Name: job.GetName(), Token: d.Assign[i].Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
				Result: &metastorev1.CompactedBlocks{
					SourceBlocks: &metastorev1.BlockList{Tenant: job.GetTenant(), Shard: 1, Blocks: job.GetSourceBlocks()},
					NewBlocks:    []*metastorev1.BlockMeta{block(byTenant[job.GetTenant()], 3)},
				},
			})
		}
	}
	// Only tombstones are left. They count as backlog once they are due.
	if early := hint(planner.Time(time.Hour)); len(early) != 0 {
		t.Errorf("before tombstones are due: %v", early)
	}
	if due := hint(now); len(due) != 1 || due[0].GetLevel() != queue.Levels || due[0].GetJobsWaiting() != 1 {
		t.Errorf("once they are due: %v", due)
	}
	for n := 0; n < tenants; n += 997 {
		want := block(n, 3)
		id, err := metastorev1.ParseID(want.GetId())
		if err != nil {
			t.Fatal(err)
		}
		found, err := g.machine.Lookup(statemachine.GetBlocks{
			Context: t.Context(), Range: &clusterv1.RangeRef{Keyspace: whole, Epoch: 1}, Tenant: want.TenantName(), Shard: 1, IDs: []ulid.ULID{id},
		})
		if err != nil || len(found.([][]byte)) != 1 {
			t.Errorf("block of %s: %v", want.TenantName(), err)
		}
	}
}
