package sweeper

import (
	"context"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// The leader's count must follow changes that touch no partition. The tenant b has 2,000 bytes, and no limit at first.
func TestCountFollowsTheLimits(t *testing.T) {
	for name, change := range map[string]func(*retention.Periods){
		"an override in the same map": func(p *retention.Periods) { p.Bytes["b"] = 1900 },
		"only a default":              func(p *retention.Periods) { *p = retention.Periods{DefaultBytes: 1900} },
	} {
		g, _ := limitedGroup(t, 20, 2000)
		g.sweepSizes()
		change(&g.config.Periods)
		if plan := g.planSizes().plans["b"]; len(plan.Remove) != 1 || plan.Asks == "" {
			t.Errorf("%s: the plan is %v", name, plan)
		}
	}
}

// Blocks that expire soon are not merged, so they count.
func TestCountFollowsThePeriods(t *testing.T) {
	for name, change := range map[string]func(*retention.Periods){
		"an override in the same map": func(p *retention.Periods) { p.Overrides["a"] = day },
		"the default":                 func(p *retention.Periods) { p.Default = day },
	} {
		g, _ := limitedGroup(t, 20, 2000)
		g.merging.enabled = true
		g.config.Periods.Overrides = map[string]time.Duration{}
		for range 3 {
			g.add("a", 3, 0, 0)
		}
		g.planSizes()
		change(&g.config.Periods)
		if plan := g.planSizes().plans["a"]; len(plan.Remove) != 3 {
			t.Errorf("%s: the plan is %v", name, plan)
		}
	}
}

// This tests the invariant moves-read-only-what-moves.
func TestCountFollowsTheRanges(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	g.config.Periods.DefaultBytes = 1000
	g.planSizes()
	count := func(want int) {
		g.inspect(func(v statemachine.View) error {
			rows, err := g.sizes.count(t.Context(), v, g.config.Periods)
			if rows != want || g.sizes.tenants["a"].Total() != 2000 || g.sizes.lasting["b"].Total() != 2000 {
				t.Errorf("after %d rows the count is %v", rows, g.sizes)
			}
			return err
		})
	}
	part := func(id, group, epoch, lo, hi uint64) *clusterv1.Range {
		return &clusterv1.Range{RangeId: id, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, GroupId: group, Epoch: epoch, Lo: lo, Hi: hi}
	}
	lo, hi := clusterv1.TenantSpan("a")
	for _, split := range [][]*clusterv1.Range{
		{part(1, 2, 1, 0, 0), part(3, 2, 2, 0, lo), part(4, 2, 2, lo, 0)}, {part(4, 2, 2, lo, 0), part(5, 2, 3, lo, hi), part(6, 2, 3, hi, 0)},
	} {
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_REPLACE_RANGES, Payload: &raftlogv1.ReplaceRanges{Before: split[:1], After: split[1:]}})
	}
	count(0)
	// A move that is given up counts as a move out and in.
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_MOVE_RANGE, Payload: &raftlogv1.MoveStep{
		Step: raftlogv1.MoveStep_STEP_KEEP, OperationId: 1, Before: part(5, 2, 3, lo, hi), After: part(7, 3, 4, lo, hi), Kept: part(8, 2, 4, lo, hi),
	}})
	g.sizes.tenants["a"] = retention.Sizes{1: 5} // The count is from before the tenant moved in.
	g.sizes.lasting["a"] = retention.Sizes{1: 5}
	if count(20); g.sizes.lasting["a"] != nil {
		t.Errorf("the lasting blocks are %v", g.sizes.lasting["a"])
	}
}

func TestInterruptedCountIsNotKept(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	g.planSizes()
	g.add("a", 3, 0, 0)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g.inspect(func(v statemachine.View) error {
		if _, err := g.sizes.count(ctx, v, g.config.Periods); err == nil || g.sizes.tenants != nil {
			t.Errorf("after %v the count is %v", err, g.sizes.tenants)
		}
		return nil
	})
}

// A limit that is lifted and set again is a new limit, also while other tenants keep theirs.
func TestLiftedLimitLosesItsBaseline(t *testing.T) {
	g, _ := limitedGroup(t, 20, 2000)
	for _, limit := range []uint64{0, 2000} {
		g.config.Periods.Bytes = map[string]uint64{"a": limit, "b": 5000}
		g.add("a", 3, 0, 0)
		if got, want := g.sweepSizes(), map[uint64]string{0: "nothing", 2000: "asks for 2"}[limit]; got != want {
			t.Errorf("with a limit of %d the sweep says: %s", limit, got)
		}
	}
}

// A group that sees only a part of a tenant cannot know its oldest data.
func TestLimitNeedsTheWholeTenant(t *testing.T) {
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	span := clusterv1.TenantRef("a")
	head := &clusterv1.Range{Keyspace: tenants, Hi: span.Lo + 1}
	tail := &clusterv1.Range{Keyspace: tenants, Lo: span.Lo + 1}
	if !ownsAll([]*clusterv1.Range{tail, head}, span) {
		t.Error("two adjacent ranges do not own the tenant")
	}
	for _, part := range []*clusterv1.Range{head, tail, {Keyspace: streams}} {
		if ownsAll([]*clusterv1.Range{part}, span) {
			t.Errorf("%v owns the tenant", part)
		}
	}
	moving := statemachine.View{Moves: []*raftlogv1.Move{{Before: &clusterv1.Range{Keyspace: tenants, Lo: span.Lo, Hi: span.Hi}}}}
	if !moves(moving, "a") || moves(moving, "b") {
		t.Error("the wrong tenant counts as moving")
	}
}

// A repeated hand-over must not give back the room that removals have used since.
func TestAdoptedBaselineReplacesNone(t *testing.T) {
	own := baselines{"a": {Baseline: retention.Baseline{Limit: 9, Room: 1}}}
	own.adopt(baselines{"a": {Baseline: retention.Baseline{Limit: 9, Room: 5}}}.list())
	if own["a"].Room != 1 {
		t.Errorf("the baselines are %v", own)
	}
}

// A tenant that has never fitted its limit gets no baseline from having nothing old enough to remove.
func TestLimitThatNeverFittedAsks(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Bytes: map[string]uint64{"a": 150}})
	g.size = 100
	g.add("a", 3, 0, 0)
	g.add("a", 3, 0, 0)
	first := g.sweepSizes()
	g.now = g.now.Add(day)
	if got := first + ", " + g.sweepSizes(); got != "nothing, asks for 1" {
		t.Errorf("the sweeps say: %s", got)
	}
}
