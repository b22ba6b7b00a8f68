package sweeper

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// Each tenant has six blocks of level 3 in one partition, whose ids are not in the order of their data.
func TestWhichBlocksAMergeWillShrink(t *testing.T) {
	const size = 32 << 20
	for name, c := range map[string]struct {
		datasetBytes uint64
		period       time.Duration
		lasting      int
	}{
		"all fit into one job":           {datasetBytes: 1 << 30},
		"their dataset would be too big": {datasetBytes: size, lasting: 6},
		"they expire soon":               {datasetBytes: 1 << 30, period: 20*day + time.Hour, lasting: 6},
	} {
		w := &world{sweptGroup: newSweptGroup(t, retention.Periods{})}
		start := w.now.Add(-20 * day).Truncate(retention.PartitionDuration)
		for i := range time.Duration(6) {
			at := start.Add(time.Hour - i*time.Minute)
			w.put(start.Add(i*time.Minute), 3, part{service: "cart", from: at, to: at, fresh: size})
		}
		w.inspect(func(v statemachine.View) error {
			view := lastingView{
				View: planview.Of(v), merging: merging{enabled: true, datasetBytes: c.datasetBytes},
				periods: retention.Periods{Default: c.period}, now: planner.Time(w.now.UnixNano()),
			}
			blocks, err := retention.LastingBlocks(view, planner.Time(start.UnixNano()), "a")
			if len(blocks) != c.lasting {
				t.Errorf("%s: %d blocks last, want %d", name, len(blocks), c.lasting)
			}
			return err
		})
	}
}

func TestBlockWithoutSizesOfDatasetsIsMixed(t *testing.T) {
	w := &world{sweptGroup: newSweptGroup(t, retention.Periods{})}
	block := w.put(w.now, 4, part{service: "cart", from: w.now.Add(-2 * day), to: w.now})
	w.inspect(func(v statemachine.View) error {
		at := retention.Place{Tenant: "a", Shard: 1}
		old, mixed, err := lastingView{View: planview.Of(v)}.OldShares(at, block.id, w.now.Add(-day).UnixMilli())
		if old != 0 || mixed != 1 {
			t.Errorf("the old share is %v, and the mixed one %v", old, mixed)
		}
		return err
	})
}

func TestEdgesOfAPartition(t *testing.T) {
	const start = planner.Time(100 * day)
	first := uint64(time.Duration(start).Milliseconds())
	if !precedesDeletion(start, []uint64{first}) || precedesDeletion(start, []uint64{first - 1}) {
		t.Error("a deletion covers the partitions that start by its cutoff, and no others")
	}
	if removable := start.Add(retention.PartitionDuration + retention.NewestKept); young(start, removable) || !young(start, removable-1) {
		t.Error("a partition is young exactly until it can be removed")
	}
	sizes := tenantSizes{tenants: map[string]retention.Sizes{"a": {start - 1: 1, start: 10}}}
	if bytes := sizes.withLateBlocks("a", start, nil, start.Add(day)); bytes != 10 {
		t.Errorf("the partitions from the given time on have %d bytes", bytes)
	}
}

// Blocks that wait for a merge make a tenant's listed size exceed its limit, although it fits.
func TestMergeSourcesDelayNoBaseline(t *testing.T) {
	for name, c := range map[string]struct {
		limit uint64
		age   time.Duration
	}{
		"young sources, under the same limit": {limit: 2000},
		"old sources count once, new limit":   {limit: 2200, age: day},
	} {
		g, _ := limitedGroup(t, 20, 2000)
		if c.limit != 2000 {
			g.sizes.baselines = baselines{}
		}
		g.config.Periods.Bytes["a"] = c.limit
		g.merging.enabled = true
		g.add("a", 3, c.age, 0)
		g.add("a", 3, c.age, 0)
		g.add("a", 2, retention.PartitionDuration, 0)
		if _, fits := g.planSizes().fitting["a"]; !fits {
			t.Errorf("%s: the tenant gets no baseline", name)
		}
	}
}

// A tenant that returns with old data must not lose it under the baseline of its former life.
func TestEmptiedTenantLosesItsBaseline(t *testing.T) {
	g, ids := limitedGroup(t, 3, 300)
	g.remove(ids...)
	g.sweepSizes()
	if b, kept := g.sizes.baselines["a"]; kept {
		t.Errorf("the tenant keeps the baseline %v", b)
	}
}

func TestOldFormatIsReportedOnlyIfItHoldsARemoval(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	g.config.ByBlock = false
	g.add("a", 2, 0, 0)
	if report := g.planSizes().overLimit; len(report) > 0 {
		t.Errorf("the report is %v", report)
	}
}

func TestLimitOfASplitTenantIsReported(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1000)
	g.inspect(func(v statemachine.View) error {
		v.Ranges = []*clusterv1.Range{{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Hi: clusterv1.TenantRef("a").Hi - 1}}
		all, err := g.sizes.plan(t.Context(), v, g.config, g.merging, g.now)
		if len(all.plans) > 0 || !strings.Contains(all.overLimit["a"], "several groups") {
			t.Errorf("the plans are %v, and the report is %v", all.plans, all.overLimit)
		}
		return err
	})
}

// The tenants without blocks are read without an error, which must not hide the error of another.
func TestInterruptedCountOfManyTenantsFails(t *testing.T) {
	g, _ := limitedGroup(t, 3, 300)
	for i := range 1000 {
		g.config.Periods.Bytes[fmt.Sprint("idle-", i)] = 1
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g.inspect(func(v statemachine.View) error {
		if _, err := g.sizes.count(ctx, v, g.config.Periods); err == nil {
			t.Error("the count succeeds")
		}
		return nil
	})
}
