package local

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file grows a cluster under load, as the manual tells operators to.

const (
	roundsMax = 4
	// replicasPoll is shorter than the life of any replica.
	replicasPoll = 2 * time.Second
)

// Growth is what it took to reach the final layout.
type Growth struct {
	// Rounds counts the rebalances. Took is the time from the start of the new nodes to the end of the last one.
	Rounds int
	Took   time.Duration
	// Copied counts the replicas that were added to existing data groups.
	Copied       int
	StreamGroups int
}

// Set changes cluster-wide settings, each given as NAME=VALUE.
func (c *Cluster) Set(ctx context.Context, settings ...string) error {
	return c.command(ctx, append([]string{"settings", "set", "-addr", c.nodes[0].public}, settings...)...)
}

// GrowUnderLoad starts more nodes, calls joined, and runs skerry rebalance start -wait. It repeats that command if it
// fails, or if the cluster wants other groups once the load has been measured for the time settle.
func (c *Cluster) GrowUnderLoad(ctx context.Context, nodes int, settle time.Duration, joined func() error) (g Growth, err error) {
	began := time.Now()
	stop := c.nodes[0].watchReplicas(ctx)
	defer func() { g.Copied = stop() }()
	if err := c.joinAndAwait(ctx, nodes); err != nil {
		return g, err
	}
	if err := joined(); err != nil {
		return g, err
	}
	for again := true; again; {
		g.Rounds++
		unfinished := c.rebalance(ctx)
		g.Took = time.Since(began)
		if !retry.Pause(ctx, settle) || unfinished != nil && g.Rounds == roundsMax {
			return g, errors.Join(unfinished, context.Cause(ctx))
		}
		var plan struct {
			Created []uint64 `json:"created_group_ids"`
			Before  int      `json:"stream_groups_before"`
			After   int      `json:"stream_groups_after"`
		}
		printed, err := c.output(ctx, "rebalance", "plan", "-o", "json", "-addr", c.nodes[0].public)
		if err := errors.Join(err, json.Unmarshal(printed, &plan)); err != nil {
			return g, err
		}
		g.StreamGroups = plan.Before
		again = (unfinished != nil || len(plan.Created) > 0 || plan.After != plan.Before) && g.Rounds < roundsMax
	}
	return g, nil
}

// watchReplicas counts the replicas that data groups get after their first ones, until the returned function is called.
func (n *node) watchReplicas(ctx context.Context) (stop func() int) {
	watching, cancel := context.WithCancel(ctx)
	groups, replicas := map[uint64]bool{}, map[uint64]bool{}
	look := func(state *nodev1.ClusterStateResponse) {
		for _, group := range state.GetMap().GetGroups() {
			if group.GetGroupId() == clusterv1.DirectoryGroup {
				continue
			}
			groups[group.GetGroupId()] = true
			for _, replica := range group.GetReplicas() {
				replicas[replica.GetReplicaId()] = true
			}
		}
	}
	var running sync.WaitGroup
	running.Go(func() {
		for more := true; more; more = retry.Pause(watching, replicasPoll) {
			state, _ := n.state(watching) // A busy node responds the next time.
			look(state)
		}
	})
	return func() int {
		cancel()
		running.Wait()
		return len(replicas) - len(groups)*(*clusterv1.Settings)(nil).ReplicationFactorOrDefault()
	}
}
