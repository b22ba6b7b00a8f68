package sweeper

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// buried reports whether a partition's tombstone will delete all of a tenant's objects of the given age.
func (g *sweptGroup) buried(tenant string, age time.Duration) (found bool) {
	partition := uint64(g.now.Add(-age).Truncate(retention.PartitionDuration).Unix())
	g.inspect(func(v statemachine.View) (err error) {
		for _, err = range v.Tombstones.Taking(tenant, 1, partition) {
			found = true
		}
		return err
	})
	return found
}

// limitSizes makes all removals that the size limits need.
func (g *sweptGroup) limitSizes(format uint32) {
	all := g.planSizes()
	all.on.format = format
	for _, plan := range all.plans {
		g.apply(sweepCommand(retentionDecision(1, plan.Remove), all.on, nil))
	}
}

func TestSizeLimitTakesOrphans(t *testing.T) {
	const partition = retention.PartitionDuration
	for name, c := range map[string]struct {
		format uint32
		// outlier is the age of a block that stays, in partitions, and buried that of the newest partition with a tombstone.
		outlier, buried time.Duration
	}{
		"all blocks go":        {clusterv1.MaxFormat, 0, 16},
		"an older block stays": {clusterv1.MaxFormat, 18, 19},
		"an old format":        {clusterv1.TwelfthFormat, 0, 20},
	} {
		g, _ := limitedGroup(t, 20, 1600)
		g.size = 0
		g.add("a", 3, c.outlier*partition, c.outlier*partition)
		g.limitSizes(c.format)
		if listed := g.listed(); len(listed) != 37 {
			t.Errorf("%s: %d blocks are left", name, len(listed))
		}
		for age := range time.Duration(20) {
			if got := g.buried("a", age*partition); got != (age >= c.buried) {
				t.Errorf("%s: got %t for the tombstone of partition %d", name, got, age)
			}
		}
	}
}

// This tests the invariant late-blocks-leave-no-orphans.
func TestLateBlockKeepsThePartitionDue(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		g := newSweptGroup(t, retention.Periods{Default: day})
		g.add("a", 3, 2*day, 0)
		g.add("a", 3, 3*day, 0)
		g.pass()
		g.add("a", 3, 9*day, 0)
		if len(g.listed()) != 1 || g.buried("a", 9*day) {
			t.Fatal("the late block is not safe")
		}
		if deleted {
			g.apply(groups.Command{
				Kind: raftlogv1.Kind_KIND_DELETE_TENANT, Range: &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1},
				Payload: &raftlogv1.DeleteTenant{Tenant: "a", Until: uint64(g.now.UnixMilli())},
			})
		}
		g.pass()
		if len(g.listed()) != 0 || !g.buried("a", 2*day) || g.buried("a", 2*day-retention.PartitionDuration) {
			t.Errorf("deleted: %t: the objects that expired first have no tombstone", deleted)
		}
	}
}

func (g *sweptGroup) undo(tenant string) {
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION, Payload: &raftlogv1.RetentionUndo{Tenant: tenant}})
}

// undone returns the group's record of undos, as the planner gets it.
func (g *sweptGroup) undone() *retention.Record {
	record := &retention.Record{At: planner.Time(g.now.UnixNano()), Seen: g.applied, TenantUndone: map[string]planner.Time{}}
	g.inspect(func(v statemachine.View) error {
		record.Undone = planner.Time(v.Retention.GetUndone())
		for _, undo := range v.Retention.GetTenantUndos() {
			record.TenantUndone[undo.Tenant] = planner.Time(undo.At)
		}
		return nil
	})
	return record
}

func TestUndoOfOneTenant(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1900)
	g.config.Periods.DefaultBytes = 1900
	g.limitSizes(clusterv1.MaxFormat)
	g.sweepSizes()
	g.undo("a")
	if oldest := 19 * retention.PartitionDuration; g.buried("a", oldest) || !g.buried("b", oldest) {
		t.Error("the wrong tombstones were withdrawn")
	}
	g.add("a", 3, 0, 0)
	g.add("b", 3, 0, 0)
	for _, c := range []struct {
		later time.Duration
		asks  bool
	}{{0, true}, {23 * time.Hour, true}, {2 * time.Hour, false}} {
		g.now = g.now.Add(c.later)
		g.size = 0
		g.apply(sweepCommand(retentionDecision(1, nil), g.planSizes().on, &raftlogv1.RetentionMark{At: 1}))
		g.config.Record = g.undone()
		if asks := g.config.Record.TenantUndone["a"] != 0; asks != c.asks || g.config.Record.Undone != 0 {
			t.Errorf("after %v more, the record is %v", c.later, g.config.Record)
		}
		if plans := g.planSizes().plans; c.later == 0 && (plans["a"].Asks == "" || plans["b"].Asks != "" || len(plans) != 2) {
			t.Errorf("the plans are %v", plans)
		}
	}
}

// Data that an undo has restored needs an approval, and that of other tenants does not.
func TestUndoHoldsBackWhatItRestored(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: day})
	g.add("a", 3, 36*time.Hour, 0)
	g.pass()
	g.undo("a")
	restored := g.add("a", 3, 36*time.Hour, 0)
	g.add("b", 3, 36*time.Hour, 0)
	g.config.Record = g.undone()
	g.pass()
	if listed := g.listed(); !slices.Equal(listed, []string{restored}) {
		t.Errorf("%v are left", listed)
	}
}

func TestTooManyUndosHoldBackAllTenants(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: day})
	for i := range 101 {
		g.add(fmt.Sprint(i), 3, 2*day, 0)
	}
	g.pass()
	for i := range 101 {
		g.undo(fmt.Sprint(i))
		if record := g.undone(); (record.Undone != 0) != (i == 100) || len(record.TenantUndone) != min(i+1, 100) {
			t.Fatalf("after %d undos the record is %v", i+1, record)
		}
	}
}

// The scan that lists the saved objects again can take hours. A later partition's tombstone would cover them meanwhile.
func TestUndoKeepsItsObjectsUntilTheyAreListed(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: day})
	for _, tenant := range []string{"a", "b"} {
		g.add(tenant, 3, 36*time.Hour, 0)
		g.add(tenant, 3, 30*time.Hour, 0)
	}
	g.pass()
	g.undo("a")
	g.config.Record = g.undone()
	g.now = g.now.Add(retention.PartitionDuration)
	g.pass()
	if g.buried("a", 42*time.Hour) {
		t.Error("the objects that the undo has saved have a tombstone again")
	}
	if !g.buried("b", 36*time.Hour) {
		t.Error("the other tenant's retention has stopped")
	}
}

// A vacant index shard neither counts as a partition of its tenant, nor keeps a later partition from its tombstone.
func TestSizeLimitPassesVacantShards(t *testing.T) {
	const partition = retention.PartitionDuration
	g, _ := limitedGroup(t, 20, 1800)
	g.limitSizes(clusterv1.MaxFormat)
	g.add("a", 3, 30*partition, 0) // This block cancels the tombstones of two partitions.
	g.add("a", 3, 0, 0)
	g.limitSizes(clusterv1.MaxFormat)
	g.planSizes()
	if counted := len(g.sizes.tenants["a"]); counted != 17 || len(g.listed()) != 38 || !g.buried("a", 17*partition) {
		t.Errorf("the tenant has %d partitions, want 17", counted)
	}
}

// An undo counts each removal once, although a size limit makes two tombstones for it.
func TestUndoCountsRemovals(t *testing.T) {
	const partition = retention.PartitionDuration
	g, _ := limitedGroup(t, 20, 1800)
	g.limitSizes(clusterv1.MaxFormat)
	want := func(since time.Time, want *raftlogv1.RetentionUndone) {
		t.Helper()
		g.inspect(func(v statemachine.View) error {
			got, err := v.Undoable(&raftlogv1.RetentionUndo{Since: since.UnixNano(), Tenant: "a"})
			if !proto.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
			return err
		})
	}
	oldest := g.now.Add(-19 * partition).Truncate(partition)
	want(g.now, &raftlogv1.RetentionUndone{IndexShards: 2, Oldest: uint64(oldest.Unix())})

	// A late block goes after the partitions that follow it.
	g.now = g.now.Add(time.Minute)
	g.add("a", 3, 30*partition, 0)
	g.limitSizes(clusterv1.MaxFormat)
	oldest = g.now.Add(-30 * partition).Truncate(partition)
	want(time.Unix(1, 0), &raftlogv1.RetentionUndone{IndexShards: 3, Oldest: uint64(oldest.Unix())})
}

// Segments may hold the tenant's data, so its undo saves them too.
func TestUndoOfOneTenantSavesSegments(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: day})
	g.add("a", 0, 2*day, 0)
	g.pass()
	removed := g.buried("", 2*day)
	g.undo("a")
	if !removed || g.buried("", 2*day) {
		t.Errorf("removed: %t; the segment's object is not saved", removed)
	}
}
