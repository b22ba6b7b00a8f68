package sweeper

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/kept"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/statemachine"
)

// This file tests the other count of sizes, that of package load, because it needs the same group as a fixture.

func (g *sweptGroup) keeper() kept.Group {
	return kept.Group{
		Inspect: func(fn func(statemachine.View) error) error { g.inspect(fn); return nil },
		Propose: func(c groups.Command) (*raftlogv1.Result, error) { g.apply(c); return nil, nil },
	}
}

type censusReplica struct {
	*sweptGroup
	blocks uint64
	// reads counts transactions. The first reads one row, and each further one up to 256 index shards.
	reads int
}

func (r *censusReplica) Inspect(fn func(statemachine.View) error) error {
	r.reads++
	_, err := r.machine.Lookup(statemachine.Inspect{Fn: fn})
	return err
}

func (r *censusReplica) Describe() *nodev1.GroupReplica {
	return &nodev1.GroupReplica{Blocks: r.blocks}
}

func (r *censusReplica) Keep(_ context.Context, key statemachine.ScanKey, count []byte) error {
	return r.keeper().Store(key, 0, count)
}

// This tests the invariant new-leaders-read-only-changes.
func TestNewLeaderDoesNotCountRangesAgain(t *testing.T) {
	for _, shards := range []uint64{300, 1200} {
		r := &censusReplica{sweptGroup: newSweptGroup(t, retention.Periods{})}
		elect := func(added, want uint64, counts bool) {
			for range added {
				r.blocks++
				r.add(fmt.Sprint(r.blocks), 3, day, 0)
			}
			r.reads = 0
			census := load.NewCensus(func(uint64) load.Replica { return r }, &load.Throttle{})
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { census.Run(ctx) })
			ranges := []*clusterv1.Range{{RangeId: 1, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}}
			samples, _ := census.Samples(ctx, &nodev1.MeasureLoadRequest{Ranges: ranges})
			stop()
			running.Wait()
			sum := &nodev1.Load{}
			for _, s := range samples {
				sum.Add(s.GetLoad())
			}
			if sum.Blocks != want || sum.Bytes == 0 || (r.reads > 1) != counts {
				t.Errorf("%d shards, %d new ones: %d reads gave %v", shards, added, r.reads, sum)
			}
		}
		elect(shards, shards, true)
		elect(1, shards, false)
		elect(50, shards+51, true)
	}
}

// The split before a tenant's move does not count the rest of the group again.
func TestLargePartOfASplitRangeIsNotCounted(t *testing.T) {
	slowtest.Skip(t)
	const large = 9000
	r := &censusReplica{sweptGroup: newSweptGroup(t, retention.Periods{}), blocks: large + 1}
	r.add("small", 3, day, 0)
	for range large {
		r.add("large", 3, day, 0)
	}
	census := load.NewCensus(func(uint64) load.Replica { return r }, &load.Throttle{})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { census.Run(ctx) })
	check := func(id, group uint64, span *clusterv1.RangeRef, want uint64, counts bool) {
		r.reads = 0
		ranges := []*clusterv1.Range{{RangeId: id, GroupId: group, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Lo: span.Lo, Hi: span.Hi}}
		samples, _ := census.Samples(ctx, &nodev1.MeasureLoadRequest{Ranges: ranges})
		sum := &nodev1.Load{}
		for _, s := range samples {
			sum.Add(s.GetLoad())
		}
		if sum.Blocks != want || (r.reads > 0) != counts {
			t.Errorf("range %d: %d reads gave %v", id, r.reads, sum)
		}
	}
	check(1, 2, &clusterv1.RangeRef{}, large+1, true)
	check(10, 2, clusterv1.TenantRef("large"), large, false)
	// The state machine lacks the next ranges, so their counts find nothing.
	check(11, 2, clusterv1.TenantRef("small"), 0, true)
	check(12, 3, clusterv1.TenantRef("large"), 0, true)
	r.blocks *= 2
	check(13, 2, clusterv1.TenantRef("large"), 0, true)
}
