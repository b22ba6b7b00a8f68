package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

const (
	// handoverParallel limits the groups whose leadership is transferred at the same time.
	handoverParallel = 16
	// A voter gets handoverTimeout to become the leader before the next voter is asked. Each voter is asked at most handoverTurns
	// times, and handoverLimit bounds the whole handover of one group.
	handoverTimeout = time.Second
	handoverTurns   = 2
	handoverLimit   = 10 * time.Second
)

// HandOver transfers the leadership of all groups to other nodes, several groups at a time. The directory goes last, so that its
// leader learns about the other transfers.
func (c *common) HandOver(ctx context.Context) error {
	phases := c.phases(ctx, c.voters())
	var rest []*raft.Replica
	var handing sync.WaitGroup
	slots := make(chan struct{}, handoverParallel)
	var mu sync.Mutex
	var faults []error
	hand := func(g *raft.Replica) {
		ctx, cancel := context.WithTimeout(ctx, c.host.Stretch(handoverLimit))
		defer cancel()
		if err := handOver(ctx, c.successors(g, phases), g.Stretch(handoverTimeout), g.Leads, g.TransferLeader); err != nil {
			mu.Lock()
			defer mu.Unlock()
			faults = append(faults, fmt.Errorf("this node still leads group %d: %w", g.GroupID, err))
		}
	}
	for _, g := range c.host.Replicas() {
		if g.GroupID == clusterv1.DirectoryGroup {
			rest = append(rest, g)
			continue
		}
		handing.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			hand(g)
		})
	}
	handing.Wait()
	for _, g := range rest {
		hand(g)
	}
	return errors.Join(faults...)
}

// voters returns the other nodes that have a voter in any group that this node leads.
func (c *common) voters() []string {
	m := c.cluster.Map()
	if m == nil {
		return nil
	}
	nodes := map[string]bool{}
	for _, g := range c.host.Replicas() {
		if !g.Leads() {
			continue
		}
		for _, replica := range m.Group(g.GroupID).GetReplicas() {
			if replica.GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_VOTER && replica.GetReplicaId() != g.ID {
				nodes[replica.GetNodeId()] = true
			}
		}
	}
	return slices.Collect(maps.Keys(nodes))
}

// successors returns the best candidates to lead a group, in random order. The choice matters because a group that is handed to a dead
// node has no leader until the next election.
//
// First choice are voters that respond to Raft messages, on serving nodes in state UP. Second choice are such voters on serving nodes
// in any state. The last resort is every voter whose node is not stopping, because a silent node may only be slow.
func (c *common) successors(g *raft.Replica, phases map[string]string) []uint64 {
	m := c.cluster.Map()
	if m == nil {
		return nil
	}
	var up, serving, others []uint64
	for _, replica := range m.Group(g.GroupID).GetReplicas() {
		id := replica.GetReplicaId()
		node := m.Node(replica.GetNodeId())
		phase := phases[replica.GetNodeId()]
		if replica.GetRole() != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER || id == g.ID || node.Gone() || phase == phaseStopping {
			continue
		}
		others = append(others, id)
		if phase == phaseServing && !g.Misses(id) {
			serving = append(serving, id)
			if node.GetState() == clusterv1.NodeState_NODE_STATE_UP {
				up = append(up, id)
			}
		}
	}
	for _, best := range [][]uint64{up, serving, others} {
		if len(best) > 0 {
			return sample(best, len(best))
		}
	}
	return nil
}

// handOver asks the voters in turn to take over the leadership, and gives each the same time. It returns nil once this replica no
// longer leads, or if there are no voters to ask.
func handOver(ctx context.Context, voters []uint64, each time.Duration, leads func() bool, ask func(uint64) error) error {
	if len(voters) == 0 {
		return nil
	}
	var refusal error
	for turn := range handoverTurns * len(voters) {
		if !leads() {
			return nil
		}
		refusal = cmp.Or(ask(voters[turn%len(voters)]), refusal)
		for deadline := time.Now().Add(each); leads() && time.Now().Before(deadline); {
			if !loops.Pause(ctx, 5*time.Millisecond) {
				return errors.Join(ctx.Err(), refusal)
			}
		}
	}
	if !leads() {
		return nil
	}
	err := fmt.Errorf("%w: none of the %d other voters took over the leadership, after %d requests each", fault.ErrNotReady, len(voters), handoverTurns)
	return errors.Join(err, refusal)
}
