package membership

import (
	"context"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// stoppedInterval is the time between two searches for stopped groups.
const stoppedInterval = time.Second

// Stopped returns why the replica of a group that the map gives to this node has stopped for good, and nil if it has not.
func (m *Member) Stopped(groupID uint64) error {
	known := m.cluster.Map()
	if known == nil {
		return nil
	}
	return m.host.Stopped(groupID, known.Group(groupID).ReplicaOn(m.cluster.ID()).GetReplicaId())
}

// watchStoppedGroups runs until the node is ready for the first time. A replica cannot catch up if most of its group has
// stopped on other nodes, and the node must not wait for it: a rolling restart with the release that has the fix would stall.
func (m *Member) watchStoppedGroups(ctx context.Context) {
	for ready := false; !ready && ctx.Err() == nil; {
		loops.Pause(ctx, stoppedInterval)
		stopped := m.findStoppedGroups(ctx)
		m.readiness.mu.Lock()
		m.readiness.stopped, ready = stopped, m.readiness.once
		m.readiness.mu.Unlock()
	}
}

// findStoppedGroups returns the groups without a leader in which the stopped voters leave no majority.
func (m *Member) findStoppedGroups(ctx context.Context) map[uint64]bool {
	known := m.cluster.Map()
	if known == nil {
		return nil
	}
	var waiting []*clusterv1.Group
	others := map[string]bool{}
	for _, g := range m.host.Replicas() {
		if _, behind := g.Behind(); !behind || g.HasLeader() {
			continue
		}
		record := known.Group(g.GroupID)
		waiting = append(waiting, record)
		for _, voter := range record.Voters() {
			others[voter.GetNodeId()] = true
		}
	}
	delete(others, m.cluster.ID())
	failed, stopped := m.stoppedReplicas(ctx, others), map[uint64]bool{}
	for _, record := range waiting {
		voters, count := record.Voters(), 0
		for _, voter := range voters {
			if failed[voter.GetReplicaId()] {
				count++
			}
		}
		stopped[record.GetGroupId()] = count > 0 && 2*count >= len(voters)
	}
	return stopped
}

// stoppedReplicas asks nodes for the ids of their replicas that have stopped for good.
func (m *Member) stoppedReplicas(ctx context.Context, nodes map[string]bool) map[uint64]bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	stopped := map[uint64]bool{}
	for node := range nodes {
		asking.Go(func() {
			client, err := m.cluster.Peer(node)
			if err != nil {
				return
			}
			status, _ := client.GroupStatus(ctx, &nodev1.GroupStatusRequest{}) // a node that is away may come back with its replicas
			mu.Lock()
			defer mu.Unlock()
			for _, replica := range status.GetReplicas() {
				stopped[replica.GetReplicaId()] = replica.GetFailure() != nil && replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED
			}
		})
	}
	asking.Wait()
	return stopped
}
