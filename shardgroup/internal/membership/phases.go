package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A phase is a node's current activity, as the node itself reports it when asked. Other sources do not suffice: the map has only the state that operators
// requested, and heartbeats reach only the directory's leader and may be a second old.
const (
	phaseStopping = "stopping" // transferring leaderships away
	phaseWaiting  = "waiting"  // waiting for a cluster
	phaseStarting = "starting" // replicas have not caught up
	phaseServing  = "serving"
)

// phasesTimeout limits the wait for other nodes' phases, so that a hung node cannot delay a stop.
const phasesTimeout = 500 * time.Millisecond

// phases asks nodes in parallel for their phases. Nodes that do not respond in time are missing from the result.
func (c *common) phases(ctx context.Context, nodeIDs []string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, phasesTimeout)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex
	phases := map[string]string{}
	for _, id := range nodeIDs {
		asking.Go(func() {
			client, err := c.cluster.Peer(id)
			if err != nil {
				return
			}
			answer, err := client.Hello(ctx, &nodev1.HelloRequest{Node: c.cluster.Record, ClusterId: c.cluster.ClusterID()})
			if err != nil || answer.GetClusterId() != c.cluster.ClusterID() || answer.GetNode().GetNodeId() != id {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			phases[id] = answer.GetPhase()
		})
	}
	asking.Wait()
	return phases
}

// Incomplete returns the node's groups that have a member which is not serving. Such a member will need the entries that it has
// missed. Removed and lost nodes are ignored, because they never return.
func (c *common) Incomplete(ctx context.Context) map[uint64]bool {
	m := c.cluster.Map()
	if m == nil {
		return nil
	}
	shared := map[string][]uint64{}
	for _, group := range c.host.Groups() {
		for _, replica := range m.Group(group).GetReplicas() {
			if id := replica.GetNodeId(); id != c.cluster.ID() && !m.Node(id).Gone() {
				shared[id] = append(shared[id], group)
			}
		}
	}
	phases := c.phases(ctx, slices.Collect(maps.Keys(shared)))
	missing := map[uint64]bool{}
	for id, groups := range shared {
		for _, group := range groups {
			missing[group] = missing[group] || phases[id] != phaseServing
		}
	}
	return missing
}
