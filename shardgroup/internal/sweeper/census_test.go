package sweeper

import (
	"context"
	"fmt"
	"sync"
	"testing"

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
	return r.keeper().Inspect(fn)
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
