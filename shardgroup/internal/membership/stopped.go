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

// Stopped returns the reason why this node's replica of a group has stopped permanently, or nil if it has not.
func (m *Member) Stopped(groupID uint64) error {
	known := m.cluster.Map()
	if known == nil {
		return nil
	}
	return m.host.Stopped(groupID, known.Group(groupID).ReplicaOn(m.cluster.ID()).GetReplicaId())
}

// watchStoppedGroups looks for groups whose replicas on other nodes have stopped permanently, until this node is ready for the first time. The local replica
// of such a group cannot catch up, so readiness must not wait for it. Otherwise a rolling upgrade would stall, even to a release that fixes the cause of the
// stops.
func (m *Member) watchStoppedGroups(ctx context.Context) {
	for ready := false; !ready && ctx.Err() == nil; {
		loops.Pause(ctx, stoppedInterval)
		stopped := m.findStoppedGroups(ctx)
		m.readiness.mu.Lock()
		m.readiness.stopped, ready = stopped, m.readiness.once
		m.readiness.mu.Unlock()
	}
}

// findStoppedGroups returns the groups that have no leader, and too few running voters to form a majority.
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

// stoppedReplicas asks nodes for the ids of their permanently stopped replicas.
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
			status, _ := client.GroupStatus(ctx, &nodev1.GroupStatusRequest{}) // ignore errors: the replicas of an unreachable node may still come back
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
