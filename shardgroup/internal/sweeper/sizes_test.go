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
// ids of a's blocks, the newest first. A sweep has run just before a outgrew its limit.
func limitedGroup(t *testing.T, partitions int, limit uint64) (g *sweptGroup, ids []string) {
	g = newSweptGroup(t, retention.Periods{Bytes: map[string]uint64{"a": limit}})
	g.size = 100
	ids = make([]string, partitions)
	for i := partitions - 1; i >= 0; i-- {
		ids[i] = g.add("a", 3, time.Duration(i)*retention.PartitionDuration, 0)
		g.add("b", 3, time.Duration(i)*retention.PartitionDuration, 0)
		if uint64(partitions-i) == limit/g.size {
			g.sweepSizes()
		}
	}
	return g, ids
}

func (g *sweptGroup) planSizes() (all sizePlans) {
	g.inspect(func(v statemachine.View) (err error) {
		all, err = g.sizes.plan(g.t.Context(), v, g.config, g.merging, g.now)
		return err
	})
	all.on.format = clusterv1.MaxFormat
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
		"a lower limit":     {limit: 1000, left: 10, asks: "new profiles alone"},
		"a typo":            {limit: 1, left: 2, asks: "a single block", stays: "newest 6 to 12 hours"},
		"an absurd block":   {limit: 5000, extra: 1 << 63, left: 2, asks: "a single block", stays: "newest 6 to 12 hours"},
		"a large block":     {limit: 5000, extra: 4000, left: 10, asks: "new profiles alone"},
		"a nameless tenant": {limit: 2000, left: 20, change: func(c *retention.Config) { c.Periods.Bytes[""] = 1 }},
		"after an undo":     {limit: 1900, left: 19, asks: "undone", change: func(c *retention.Config) { c.Record = &retention.Record{Undone: 1} }},
		"a clock jump":      {limit: 200, left: 6, asks: "new profiles alone", stays: "newest", change: func(c *retention.Config) { c.Record = &retention.Record{Jump: day} }},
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

// The command spares a block whose data ends exactly at its cutoff, so the plan must not count it.
func TestBlockAtTheCutoffIsNotPlanned(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1950)
	const age = 19 * retention.PartitionDuration
	cutoff := time.UnixMilli(g.planSizes().plans["a"].Remove[0].Before)
	g.size = 10
	g.add("a", 3, age, cutoff.Sub(g.now.Add(-age)))
	if blocks, bytes := g.planSizes().plans["a"].Totals(); blocks != 1 || bytes != 100 {
		t.Errorf("the plan removes %d blocks with %d bytes", blocks, bytes)
	}
}

// Only a recent block suggests a mistyped limit.
func TestOldLargeBlockIsAnImport(t *testing.T) {
	g, _ := limitedGroup(t, 20, 5000)
	g.size = 6000
	g.add("a", 3, 3*day, 0)
	if asks := g.planSizes().plans["a"].Asks; !strings.Contains(asks, "imported") {
		t.Errorf("the reason is %q", asks)
	}
}

func TestSteadyFloodNeverAsks(t *testing.T) {
	g, _ := limitedGroup(t, 2, 150)
	for i := range 12 {
		g.now = g.now.Add(retention.PartitionDuration)
		for range []int{1, 4, 6, 2}[i%4] {
			g.add("a", 3, 0, 0)
		}
		if got := g.sweepSizes() + ", " + g.sweepSizes(); got != "removes 1, nothing" {
			t.Fatalf("partition %d: %s", i, got)
		}
	}
	g.add("a", 3, 2*day, 0)
	if got := g.sweepSizes(); got != "asks for 1" {
		t.Errorf("after an import: %s", got)
	}
}

// transfer gives the tenant a an unindexed block of level 1.
func (g *sweptGroup) transfer(number uint64, age time.Duration) { g.transferTo("a", number, age) }

func (g *sweptGroup) transferTo(tenant string, number uint64, age time.Duration) {
	block := &metastorev1.BlockMeta{
		Id: ulid.MustNewDefault(g.now.Add(-age)).String(), Tenant: 1, Shard: 1, CompactionLevel: 1, Size: 450,
		StringTable: []string{"", tenant}, Datasets: []*metastorev1.Dataset{{Tenant: 1}},
	}
	transfer := &raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: tenant, Number: number, Blocks: []*metastorev1.BlockMeta{block}}
	g.apply(groups.Command{
		Kind: raftlogv1.Kind_KIND_ACCEPT_PAGED_TRANSFERS, Range: &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1},
		Payload: &raftlogv1.AcceptTransfers{Transfers: []*raftlogv1.OutgoingTransfer{transfer}},
	})
}

// This tests the invariant backlog-removes-nothing.
func TestBacklogRemovesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		level   uint32
		age     time.Duration
		merging merging
		removed int
		waits   bool
	}{
		"level 1":                    {level: 1},
		"level 2":                    {level: 2},
		"level 2, for too long":      {level: 2, age: 12 * time.Hour, waits: true},
		"level 2, not yet too long":  {level: 2, age: 6 * time.Hour},
		"level 3 without merging":    {level: 3, removed: 3},
		"level 3 before its merge":   {level: 3, merging: merging{enabled: true}},
		"level 3, for too long":      {level: 3, age: day, merging: merging{enabled: true}, waits: true},
		"level 3, too large a merge": {level: 3, merging: merging{enabled: true, jobBytes: 200}, removed: 3},
		"level 4":                    {level: 4, merging: merging{enabled: true}, removed: 3},
	} {
		g, _ := limitedGroup(t, 20, 2000)
		g.transfer(1, 0)
		if all := g.planSizes(); len(all.plans)+len(all.overLimit) > 0 {
			t.Fatalf("%s: an unindexed block gives %v", name, all)
		}
		for range 3 {
			g.add("a", c.level, c.age, 0)
		}
		g.planSizes() // What this pass counts must not outlast the settings.
		g.merging = c.merging
		all := g.planSizes()
		if plan := all.plans["a"]; len(plan.Remove) != c.removed || plan.Asks != "" {
			t.Errorf("%s: the plan is %v, want %d removals", name, plan, c.removed)
		}
		if waits := strings.Contains(all.overLimit["a"], "compaction status"); waits != c.waits {
			t.Errorf("%s: the report is %q", name, all.overLimit["a"])
		}
	}
}

// Blocks that expire too soon to be merged keep their size.
func TestExpiringBlocksLast(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	g.merging.enabled = true
	for range 3 {
		g.add("a", 3, 0, 0)
	}
	before := g.planSizes().plans["a"]
	g.config.Periods.Overrides = map[string]time.Duration{"a": day}
	if after := g.planSizes().plans["a"]; len(before.Remove) != 0 || len(after.Remove) != 3 {
		t.Errorf("the plans are %v and %v", before, after)
	}
}

func TestOnlyNewProfilesAreGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		level  uint32
		length time.Duration
		asks   bool
	}{
		"new profiles":             {level: 3},
		"old profiles, new blocks": {level: 3, length: -2 * day, asks: true},
		"a backlog":                {level: 1, asks: true},
	} {
		g, _ := limitedGroup(t, 40, 4000) // The last day has brought 400 bytes.
		for range 5 {
			g.add("a", c.level, 0, c.length)
		}
		if c.level < 3 {
			g.config.Periods.Bytes["a"] = 3500
		}
		if plan := g.planSizes().plans["a"]; (plan.Asks != "") != c.asks || len(plan.Remove) == 0 {
			t.Errorf("%s: the plan is %v", name, plan)
		}
	}
}

func TestBlockOfOnlyOldProfilesAsks(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	g.add("a", 3, 0, -2*day)
	if plan := g.planSizes().plans["a"]; plan.Asks == "" {
		t.Errorf("the plan is %v", plan)
	}
}

func TestOldUnindexedBlockHoldsNewerPartitions(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1700)
	g.transfer(1, 18*retention.PartitionDuration)
	if plan := g.planSizes().plans["a"]; len(plan.Remove) != 2 {
		t.Errorf("the plan is %v", plan)
	}
}

func TestUnindexedBlockHoldsOnlyItsTenant(t *testing.T) {
	const limited, neighbour = "t1qvhtsn1vn", "t15gf4tlzkx"
	if clusterv1.TenantPoint(limited, 1) != clusterv1.TenantPoint(neighbour, 1) {
		t.Fatal("the hashes of the two names do not collide")
	}
	g := newSweptGroup(t, retention.Periods{Bytes: map[string]uint64{limited: 100}})
	g.size = 100
	g.add(limited, 3, 2*day, 0)
	g.add(limited, 3, day, 0)
	g.transferTo(neighbour, 1, 3*day)
	if plan := g.planSizes().plans[limited]; len(plan.Remove) != 1 {
		t.Errorf("the plan is %v", plan)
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
				encoded, _ := sizes.Encode()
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
		g.config.Periods.DefaultBytes = 1 << 30
		count(2)
		if got := len(g.sizes.tenants["b"]); got != partitions {
			t.Errorf("under a default limit, %d of %d partitions are counted", got, partitions)
		}
	}
}

func TestTenantWithinItsLimitCostsNoReadOfBlocks(t *testing.T) {
	g, _ := limitedGroup(t, 3, 300)
	if g.planSizes(); len(g.sizes.lasting) > 0 {
		t.Errorf("the pass has read the blocks of %v", g.sizes.lasting)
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
	found := 0
	g.inspect(func(v statemachine.View) error {
		for tombstone := range v.Tombstones.Waiting() {
			if !time.Unix(0, tombstone.GetSince()).Equal(want[tombstone.GetTenant()]) {
				t.Errorf("got %v", tombstone)
			}
			found++
		}
		return nil
	})
	if found != 4 { // Each tenant has one for its block, and one for the partition.
		t.Errorf("%d tombstones wait", found)
	}
}
