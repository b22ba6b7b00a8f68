package sweeper

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

const day = 24 * time.Hour

// sweptGroup is a state machine that a test fills and sweeps.
type sweptGroup struct {
	t       *testing.T
	machine *statemachine.Machine
	applied uint64
	now     time.Time
	config  retention.Config
	passes  passes
	overdue overdueTenants
	sizes   tenantSizes
	merging merging
	// size and shard are those of the blocks that add adds.
	size  uint64
	shard uint32
}

func newSweptGroup(t *testing.T, periods retention.Periods) *sweptGroup {
	db := kvtest.Of(t, kvtest.Engine(t, kv.EngineOptions{Durability: kv.NoWAL}), 2)
	g := &sweptGroup{t: t, machine: statemachine.NewData(db, statemachine.NewCache(8<<20)), config: retention.Defaults()}
	g.now = time.Date(2030, 1, 1, 1, 0, 0, 0, time.UTC)
	g.config.Periods = periods
	g.config.ByBlock = true
	g.shard = 1
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_INIT_GROUP, Payload: &raftlogv1.InitGroup{ClusterId: "c", GroupId: 2, Ranges: []*clusterv1.Range{
		{RangeId: 1, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, GroupId: 2, Epoch: 1},
		{RangeId: 2, Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, GroupId: 2, Epoch: 1},
	}}})
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, Payload: &raftlogv1.ClaimLeadership{NodeId: "n", Term: 1}})
	return g
}

func (g *sweptGroup) apply(c groups.Command) {
	payload, _ := c.Payload.MarshalVT()
	command := &raftlogv1.Command{Kind: c.Kind, Range: c.Range, Payload: payload, RequestId: make([]byte, 16)}
	entry, _ := (&raftlogv1.Entry{ProposedAt: uint64(g.now.UnixNano()), Commands: []*raftlogv1.Command{command}}).MarshalVT()
	g.applied++
	applied, err := g.machine.Update([]sm.Entry{{Index: g.applied, Cmd: entry}})
	results := &raftlogv1.Results{}
	if err != nil || results.UnmarshalVT(applied[0].Result.Data) != nil || groups.Refusal(results.Results[0]) != nil {
		g.t.Fatal(c.Kind, err, results)
	}
}

// add adds a block of the given age, whose data ends the given time after its creation.
func (g *sweptGroup) add(tenant string, level uint32, age, length time.Duration) string {
	created := g.now.Add(-age)
	block := &metastorev1.BlockMeta{
		Id: ulid.MustNewDefault(created).String(), Tenant: int32(min(level, 1)), Shard: g.shard, CompactionLevel: level, Size: g.size,
		MinTime: created.Add(min(length, 0)).UnixMilli(), MaxTime: created.Add(length).UnixMilli(), StringTable: []string{"", tenant},
	}
	block.Datasets = []*metastorev1.Dataset{{Tenant: 1, MinTime: block.MinTime, MaxTime: block.MaxTime, Size: g.size}}
	block.Datasets[0].TableOfContents = []uint64{0, 0, 0}
	keyspace, _ := clusterv1.BlockPoint(block.TenantName(), 1)
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Range: &clusterv1.RangeRef{Keyspace: keyspace, Epoch: 1}, Payload: block})
	return block.Id
}

func (g *sweptGroup) inspect(fn func(statemachine.View) error) {
	if _, err := g.machine.Lookup(statemachine.Inspect{Fn: fn}); err != nil {
		g.t.Fatal(err)
	}
}

// pass runs the sweeps of a pass, and returns the number of rows that they have read.
func (g *sweptGroup) pass() (rows int) {
	g.overdue = overdueTenants{}
	for plan := (retention.Plan{}); ; {
		on := sweepBasis{asks: true, format: clusterv1.MaxFormat}
		g.inspect(func(v statemachine.View) (err error) {
			on.record = v.Retention.GetRevision()
			plan, err = g.passes.plan(g.t.Context(), v, g.config, planner.Time(g.now.UnixNano()), plan.Next)
			return err
		})
		g.apply(sweepCommand(retentionDecision(1, plan.Remove), on, nil))
		g.overdue.add(plan, "")
		rows += plan.RowsRead
		if plan.Next == (retention.Place{}) {
			return rows
		}
	}
}

// listed returns the ids of all blocks, and checks that no tombstone would delete one of them.
func (g *sweptGroup) listed() (ids []string) {
	g.inspect(func(v statemachine.View) error {
		return v.Index.Partitions(index.ShardKey{}, func(s index.ShardInfo) (bool, error) {
			return true, v.Index.EachBlock(s.ShardKey, func(block index.BlockInfo) {
				ids = append(ids, block.ID.String())
				named, _ := v.Tombstones.Naming(s.Tenant, s.Shard, block.ID)
				for named = range v.Tombstones.Taking(s.Tenant, s.Shard, s.Partition) {
				}
				if named != nil {
					g.t.Fatalf("block %s is listed, and has the tombstone %v", block.ID, named)
				}
			})
		})
	})
	return ids
}

func TestPassReadsOnlyWhatMayHaveExpired(t *testing.T) {
	slowtest.Skip(t)
	for name, periods := range map[string]retention.Periods{
		"one period":       {Default: 365 * day},
		"a short override": {Default: 365 * day, Overrides: map[string]time.Duration{"1": day}},
		"long overrides":   {Default: day, Overrides: map[string]time.Duration{"0": 0, "1": 365 * day}},
	} {
		rowsAt := func(days, tenants int) (idle, due int) {
			g := newSweptGroup(t, periods)
			for i := range 4 * days * tenants {
				g.add(fmt.Sprint(i%tenants), 3, time.Duration(i/tenants)*retention.PartitionDuration, 0)
			}
			g.pass()
			g.pass()
			idle = g.pass()
			g.now = g.now.Add(retention.PartitionDuration)
			return idle, g.pass()
		}
		idle, due := rowsAt(10, 3)
		longIdle, longDue := rowsAt(100, 3)
		if wideIdle, _ := rowsAt(10, 30); longIdle != idle || wideIdle != idle || longDue != due {
			t.Errorf("%s: idle passes read %d, %d and %d rows, and those of a new partition %d and %d", name, idle, longIdle, wideIdle, due, longDue)
		}
	}
}

// A pass that skips rows removes all that a pass over every row would, and nothing that is within its period.
func TestPassesMissNothing(t *testing.T) {
	slowtest.Skip(t)
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))).Truncate(time.Hour) }
		g := newSweptGroup(t, retention.Periods{Default: 2 * day, Overrides: map[string]time.Duration{"0": 31 * time.Hour}})
		g.config.RowsMax = 1 + random.IntN(8)
		g.config.ByBlock = seed%3 > 0
		keptUntil := map[string]time.Time{}
		for range 120 {
			age, length := upTo([]time.Duration{time.Hour, 6 * day}[random.IntN(4)/3]), upTo([]time.Duration{time.Hour, 9 * day}[random.IntN(6)/5])
			keptUntil[g.add(fmt.Sprint(random.IntN(3)), random.Uint32N(4), age, length)] = g.now.Add(length - age + day)
			if random.IntN(20) == 0 {
				g.config.Periods.Overrides["1"] = day + upTo(4*day)
			}
			g.now = g.now.Add(upTo(8 * time.Hour))
			g.pass()
			listed := g.listed()
			for id, until := range keptUntil {
				if until.After(g.now) && !slices.Contains(listed, id) {
					t.Fatalf("seed %d: block %s has gone early", seed, id)
				}
			}
			g.inspect(func(v statemachine.View) error {
				all := g.config
				all.Explain = true
				all.RowsMax = math.MaxInt
				plan, err := retention.Make(planview.Of(v), all, planner.Time(g.now.UnixNano()), retention.Place{})
				if len(plan.Remove) > 0 {
					t.Fatalf("seed %d: the pass has left %v", seed, plan.Remove)
				}
				return err
			})
		}
	}
}

func TestWrongDateHoldsOnlyItsBlock(t *testing.T) {
	for _, byBlock := range []bool{true, false} {
		g := newSweptGroup(t, retention.Periods{Default: 7 * day})
		g.config.ByBlock = byBlock
		g.config.RemovalsMax = 2
		wrong := g.add("shop", 3, 20*day, 3650*day)
		for age := 20 * day; age > 10*day; age -= day {
			g.add("shop", 3, age, 0)
		}
		g.pass()
		if got, want := len(g.listed()), map[bool]int{true: 1, false: 11}[byBlock]; got != want || !strings.Contains(g.overdue["shop"].GetObject(), wrong) {
			t.Fatalf("%d blocks are left, want %d; overdue: %v", got, want, g.overdue)
		}
		g.inspect(func(v statemachine.View) error {
			undone, err := v.Undoable(&raftlogv1.RetentionUndo{})
			if byBlock && (undone.IndexShards != 10 || undone.Oldest != index.PartitionOf(ulid.MustParse(wrong))) {
				t.Errorf("an undo would give %v", undone)
			}
			return err
		})
		g.apply(groups.Command{
			Kind: raftlogv1.Kind_KIND_REMOVE_BLOCKS, Range: &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1},
			Payload: &raftlogv1.RemoveBlocks{Tenant: "shop", Shard: 1, Blocks: []string{wrong}},
		})
		g.pass()
		if len(g.listed())+len(g.overdue) > 0 {
			t.Errorf("after the block's removal %v are left; overdue: %v", g.listed(), g.overdue)
		}
	}
}

// A first pass, like a dry run, does not visit every tenant of each partition because of a few short periods.
func TestShortPeriodsDoNotCostARowOfEachTenant(t *testing.T) {
	const days, tenants = 5, 200
	short := map[string]time.Duration{"000": day, "04": day, "040": day, "041": day, "150": 0, "177": 4*day + 12*time.Hour, "198": day}
	g := newSweptGroup(t, retention.Periods{Default: 365 * day, Overrides: short})
	for i := range days * tenants {
		g.add(fmt.Sprintf("%03d", i%tenants), 3, time.Duration(2+i/tenants)*day, 0)
	}
	if rows, gone := g.pass(), days*tenants-len(g.listed()); rows > days*60 || gone != 4*days+2 {
		t.Errorf("the pass has read %d rows, and removed %d blocks", rows, gone)
	}
}

// Skipping a tenant with a long period must not skip those after it, whose default period has passed.
func TestLongPeriodKeepsOnlyItsTenant(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: day, Overrides: map[string]time.Duration{"a": 365 * day}})
	for _, tenant := range []string{"a", "b", "c"} {
		g.add(tenant, 3, 3*day, 0)
	}
	if g.pass(); len(g.listed()) != 1 {
		t.Errorf("%v are left, want one block", g.listed())
	}
}
