package sweeper

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// limitedGroup has a block of 100 bytes in each partition for the tenants a and b, and a limit for a. It returns the
// ids of a's blocks, the newest first.
func limitedGroup(t *testing.T, partitions int, limit uint64) (g *sweptGroup, ids []string) {
	g = newSweptGroup(t, retention.Periods{Bytes: map[string]uint64{"a": limit}})
	g.size = 100
	for i := range time.Duration(partitions) {
		ids = append(ids, g.add("a", 3, i*retention.PartitionDuration, 0))
		g.add("b", 3, i*retention.PartitionDuration, 0)
	}
	return g, ids
}

func (g *sweptGroup) planSizes() (all sizePlans) {
	g.inspect(func(v statemachine.View) (err error) {
		all, err = g.sizes.plan(g.t.Context(), v, g.config, g.now)
		return err
	})
	return all
}

// This tests the invariant oldest-goes-first.
func TestSizeLimit(t *testing.T) {
	for name, c := range map[string]struct {
		limit, extra uint64
		change       func(*retention.Config)
		left         int
		asks, stays  string
	}{
		"at the limit":      {limit: 2000, left: 20},
		"growth":            {limit: 1801, left: 18},
		"a lower limit":     {limit: 1000, left: 10, asks: "growth of its last day"},
		"a typo":            {limit: 1, left: 2, asks: "a single block", stays: "newest 6 to 12 hours"},
		"an absurd block":   {limit: 5000, extra: 1 << 63, left: 2, asks: "a single block", stays: "newest 6 to 12 hours"},
		"a large block":     {limit: 5000, extra: 4000, left: 10, asks: "growth of its last day"},
		"a nameless tenant": {limit: 2000, left: 20, change: func(c *retention.Config) { c.Periods.Bytes[""] = 1 }},
		"after an undo":     {limit: 1900, left: 19, asks: "undone", change: func(c *retention.Config) { c.Record = &retention.Record{Undone: 1} }},
		"a clock jump":      {limit: 200, left: 6, asks: "growth", stays: "newest", change: func(c *retention.Config) { c.Record = &retention.Record{Jump: day} }},
		"a wrong file":      {limit: 1900, left: 20, change: func(c *retention.Config) { c.Periods.Doubts = map[string]string{"a": "line 2"} }},
		"an old format":     {limit: 1900, left: 20, stays: "format 11", change: func(c *retention.Config) { c.ByBlock = false }},
	} {
		g, ids := limitedGroup(t, 20, c.limit)
		g.size = c.extra
		g.add("a", 3, 0, 0)
		if c.change != nil {
			c.change(&g.config)
		}
		all := g.planSizes()
		plan := all.plans["a"]
		for _, pair := range [][2]string{{plan.Asks, c.asks}, {all.overLimit["a"], c.stays}} {
			if !strings.Contains(cmp.Or(pair[0], "nothing"), cmp.Or(pair[1], "nothing")) {
				t.Errorf("%s: got %q, want %q", name, pair[0], pair[1])
			}
		}
		g.apply(sweepCommand(retentionDecision(1, plan.Remove), all.on, nil))
		listed := g.listed()
		for i, id := range ids {
			if slices.Contains(listed, id) != (i < c.left) || len(listed) != 21+c.left {
				t.Fatalf("%s: %d blocks are left, and block %d is wrong", name, len(listed), i)
			}
		}
	}
}

func TestSizeLimitKeepsNewDataInOldBlocks(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1900)
	outlier := g.add("a", 3, 19*retention.PartitionDuration, 19*retention.PartitionDuration)
	all := g.planSizes()
	g.apply(sweepCommand(retentionDecision(1, all.plans["a"].Remove), all.on, nil))
	if listed := g.listed(); !slices.Contains(listed, outlier) || len(listed) != 40 {
		t.Errorf("%d blocks are left", len(listed))
	}
	if !strings.Contains(all.overLimit["a"], "wrong date") {
		t.Errorf("got %v", all.overLimit)
	}
}

func TestSteadyFloodNeverAsks(t *testing.T) {
	g, _ := limitedGroup(t, 2, 150)
	for i := range 12 {
		g.now = g.now.Add(retention.PartitionDuration)
		for range []int{1, 4, 6, 2}[i%4] {
			g.add("a", 3, 0, 0)
		}
		all := g.planSizes()
		if plan := all.plans["a"]; plan.Asks != "" || len(plan.Remove) != 1 {
			t.Fatalf("partition %d: %v", i, plan)
		}
		g.apply(sweepCommand(retentionDecision(1, all.plans["a"].Remove), all.on, nil))
		g.sizes.spent["a"] += all.plans["a"].Spends
	}
}

func TestSlowImportAsks(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	for imported := 1; imported <= 5; imported++ {
		g.add("a", 3, 10*retention.PartitionDuration, 0)
		all := g.planSizes()
		if plan := all.plans["a"]; (plan.Asks != "") != (imported == 5) {
			t.Errorf("after %d blocks, beside a growth of 4: %v", imported, plan)
		}
		g.apply(sweepCommand(retentionDecision(1, all.plans["a"].Remove), all.on, nil))
		g.sizes.spent["a"] += all.plans["a"].Spends
	}
}

func TestSizeLimitCountsUnindexedBlocks(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	block := &metastorev1.BlockMeta{
		Id: ulid.MustNewDefault(g.now).String(), Tenant: 1, Shard: 1, CompactionLevel: 1, Size: 450, StringTable: []string{"", "a"},
		Datasets: []*metastorev1.Dataset{{Tenant: 1}},
	}
	transfer := &raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: "a", Number: 1, Blocks: []*metastorev1.BlockMeta{block}}
	g.apply(groups.Command{
		Kind: raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS, Range: &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1},
		Payload: &raftlogv1.AcceptTransfers{Transfers: []*raftlogv1.OutgoingTransfer{transfer}},
	})
	if plan := g.planSizes().plans["a"]; len(g.listed()) != 40 || len(plan.Remove) != 5 || plan.Asks == "" {
		t.Errorf("%d blocks are indexed, and the plan is %v", len(g.listed()), plan)
	}
}

// This tests the invariants size-passes-read-only-changes and kept-scans-are-current.
func TestSizePassReadsOnlyChanges(t *testing.T) {
	for _, partitions := range []int{10, 100} {
		g, _ := limitedGroup(t, partitions, 1<<30)
		count := func(want int) {
			g.inspect(func(v statemachine.View) error {
				rows, err := g.sizes.count(t.Context(), v, g.config.Periods)
				if rows != want || len(g.sizes.tenants["a"]) != partitions {
					t.Errorf("%d partitions: read %d rows, want %d", partitions, rows, want)
				}
				return err
			})
		}
		count(partitions)
		count(0)
		g.add("a", 3, 0, 0)
		count(1)
		g.inspect(func(v statemachine.View) (err error) {
			for _, start := range v.Index.PartitionStarts() {
				var sizes statemachine.SizeCount
				readErr := v.Index.ShardsIn(start, "", func(shard index.ShardInfo) error { sizes.Add(v, shard); return nil })
				encoded, _ := sizes.Encode(v.Ranges)
				err = cmp.Or(err, readErr, g.keeper().Store(statemachine.SizeScan(start), v.Applied, encoded))
			}
			return err
		})
		g.add("a", 3, day, 0)
		count(1)
		counted := g.sizes.tenants
		g.sizes = tenantSizes{} // This is a new leader.
		count(1)
		if !reflect.DeepEqual(counted, g.sizes.tenants) {
			t.Errorf("the next leader has the sizes %v, want %v", g.sizes.tenants, counted)
		}
	}
}

// A purge leaves the time that queries get, and a repeated one does not shorten it.
func TestPurgeKeepsTheGrace(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1900)
	g.config.Periods.DefaultBytes = 1900
	all := g.planSizes()
	g.apply(sweepCommand(retentionDecision(1, slices.Concat(all.plans["a"].Remove, all.plans["b"].Remove)), all.on, nil))
	want := map[string]time.Time{"a": g.now, "b": g.now.Add(day)}
	for range 2 {
		g.now = g.now.Add(time.Minute)
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_PURGE_RETAINED, Payload: &raftlogv1.DeleteTenant{Tenant: "a"}})
	}
	g.inspect(func(v statemachine.View) error {
		for tombstone := range v.Tombstones.Waiting() {
			if !time.Unix(0, tombstone.GetSince()).Equal(want[tombstone.GetTenant()]) {
				t.Errorf("got %v", tombstone)
			}
			delete(want, tombstone.GetTenant())
		}
		return nil
	})
	if len(want) > 0 {
		t.Errorf("no tombstones for %v", want)
	}
}
