package clustertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// quiet is how long the cluster must go without applying a Raft entry before it counts as idle. The wait is needed because calls can
// still take effect after their clients have disconnected.
const quiet = time.Second

// AwaitConverged waits until the cluster has converged and no more entries are applied. On a timeout it returns the last problem it saw.
func (c *Cluster) AwaitConverged(ctx context.Context, maxWait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	var last error
	var before map[uint64]uint64
	since := time.Now()
	for {
		applied, err := c.converged(ctx)
		switch {
		case err == nil && maps.Equal(applied, before):
			if time.Since(since) >= quiet {
				return nil
			}
		case err == nil:
			err = errors.New("entries are still being applied")
			before, since = applied, time.Now()
		default:
			before = nil
		}
		if err != nil && (ctx.Err() == nil || last == nil) {
			last = err
		}
		if !retry.Pause(ctx, 100*time.Millisecond) {
			return fmt.Errorf("the cluster did not converge within %v: %w", maxWait, last)
		}
	}
}

// converged checks that the cluster is in the steady state expected without faults and load, and returns each group's applied index.
// The directory must be valid and have no pending changes. All nodes must be alive or removed. The replicas of a group must agree on
// their members and their applied index, and own the ranges that the directory assigns to the group.
func (c *Cluster) converged(ctx context.Context) (map[uint64]uint64, error) {
	state, err := c.State(ctx)
	if err != nil {
		return nil, fmt.Errorf("state of the cluster: %w", err)
	}
	m := state.GetMap()
	if _, err := clusterv1.NewMap(m); err != nil {
		return nil, fmt.Errorf("the map: %w", err)
	}
	if err := clusterv1.CheckDirectory(m); err != nil {
		return nil, fmt.Errorf("the directory: %w", err)
	}
	for _, operation := range state.GetOperations() {
		if !operation.Ended() {
			return nil, fmt.Errorf("operation %d is still running: %v", operation.GetOperationId(), operation)
		}
	}
	if r := state.GetRebalance().GetRebalance(); r.Open() {
		return nil, fmt.Errorf("rebalance %d has not ended", r.GetId())
	}
	up, err := nodesUp(state)
	if err != nil {
		return nil, err
	}
	for _, group := range m.GetGroups() {
		if err := wanted(m, group, up); err != nil {
			return nil, err
		}
	}
	return c.replicasAgree(ctx, m)
}

// nodesUp checks that each node is either UP and alive, or removed. It returns the number of UP nodes.
func nodesUp(state *nodev1.ClusterStateResponse) (int, error) {
	alive := map[string]bool{}
	for _, node := range state.GetNodes() {
		alive[node.GetNodeId()] = node.GetAlive()
	}
	up := 0
	for _, node := range state.GetMap().GetNodes() {
		switch id := node.GetNodeId(); {
		case node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED:
		case node.GetState() != clusterv1.NodeState_NODE_STATE_UP:
			return 0, fmt.Errorf("node %s at %s is %s; plan: %q", id, node.GetApiAddress(), node.GetState(), state.GetPlan())
		case !alive[id]:
			return 0, fmt.Errorf("node %s at %s sends no heartbeats", id, node.GetApiAddress())
		default:
			up++
		}
	}
	return up, nil
}

// wanted checks that a group is active and has the number of voters that it should have.
func wanted(m *clusterv1.RangeMap, group *clusterv1.Group, up int) error {
	voters := m.GetCluster().GetSettings().GetReplicationFactor()
	voters = cmp.Or(voters, 3)
	if group.GetGroupId() == clusterv1.DirectoryGroup {
		voters = m.GetCluster().GetSettings().GetDirectoryReplicas()
		voters = cmp.Or(voters, 5)
	}
	want := min(int(voters), up)
	if want%2 == 0 {
		want--
	}
	if group.GetState() != clusterv1.GroupState_GROUP_STATE_ACTIVE {
		return fmt.Errorf("group %d is %s", group.GetGroupId(), group.GetState())
	}
	for _, replica := range group.GetReplicas() {
		if replica.GetRole() != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER {
			return fmt.Errorf("replica %d of group %d is %s", replica.GetReplicaId(), group.GetGroupId(), replica.GetRole())
		}
	}
	if len(group.GetReplicas()) != want {
		return fmt.Errorf("group %d has %d replicas, want %d", group.GetGroupId(), len(group.GetReplicas()), want)
	}
	return nil
}

// logTimeAhead is how far a group's log time (the time in its Raft entries) may be ahead of real time. The limit is above the drift
// that builds up during hours of injected clock faults, and below the delay before a tombstone's objects are deleted.
const logTimeAhead = 10 * time.Minute

// replicasAgree compares the nodes' replica reports with the range map and with each other. It returns each group's applied index.
func (c *Cluster) replicasAgree(ctx context.Context, m *clusterv1.RangeMap) (map[uint64]uint64, error) {
	told := map[uint64][]*nodev1.GroupReplica{}
	nodes := map[string]nodev1.NodeServiceClient{}
	for _, n := range c.Nodes {
		if !n.Process.Running() {
			continue
		}
		conn, err := c.dial(n.API())
		if err != nil {
			return nil, err
		}
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		answer, err := nodev1.NewNodeServiceClient(conn).GroupStatus(attempt, &nodev1.GroupStatusRequest{})
		cancel()
		if err != nil {
			return nil, fmt.Errorf("groups of %s: %w", n.Name, err)
		}
		names := nodev1.Names{ClusterID: m.GetCluster().GetClusterId(), NodeID: answer.GetNodeId()}
		nodes[names.NodeID] = nodev1.NamedClient(conn, names, false)
		for _, replica := range answer.GetReplicas() {
			// When all nodes restart, the directory group takes its log time from the nodes' clocks, even if those are wrong. That is
			// harmless, because the directory group deletes nothing based on log time.
			excused := replica.GetGroupId() == clusterv1.DirectoryGroup && c.startedAhead.Load()
			if ahead := time.Until(time.Unix(0, replica.GetLogTime())); ahead > logTimeAhead && !excused {
				return nil, fmt.Errorf("group %d has followed a wrong clock: its log time is %s ahead of real time", replica.GetGroupId(), ahead)
			}
			told[replica.GetGroupId()] = append(told[replica.GetGroupId()], replica)
			if placed(m, replica.GetGroupId(), answer.GetNodeId()) != replica.GetReplicaId() {
				return nil, fmt.Errorf("%s has replica %d of group %d, which the directory does not assign to that node",
					n.Name, replica.GetReplicaId(), replica.GetGroupId())
			}
		}
	}
	applied := map[uint64]uint64{}
	for _, group := range m.GetGroups() {
		if replicas := told[group.GetGroupId()]; len(replicas) > 0 {
			applied[group.GetGroupId()] = replicas[0].GetAppliedIndex()
		}
		for _, replica := range group.GetReplicas() {
			if nodes[replica.GetNodeId()] == nil {
				return nil, fmt.Errorf("group %d has a replica on node %s, which is not running", group.GetGroupId(), replica.GetNodeId())
			}
		}
		if err := groupAgrees(m, group, told[group.GetGroupId()]); err != nil {
			return nil, fmt.Errorf("group %d: %w", group.GetGroupId(), err)
		}
		if err := membersAgree(ctx, group, nodes[group.GetReplicas()[0].GetNodeId()]); err != nil {
			return nil, fmt.Errorf("group %d: %w", group.GetGroupId(), err)
		}
	}
	return applied, nil
}

// membersAgree compares a group's Raft membership with the directory's record.
func membersAgree(ctx context.Context, group *clusterv1.Group, client nodev1.NodeServiceClient) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	answer, err := client.GroupMembership(ctx, &nodev1.GroupMembershipRequest{GroupId: group.GetGroupId()})
	if err != nil {
		return err
	}
	voters := map[uint64]string{}
	for _, replica := range group.GetReplicas() {
		voters[replica.GetReplicaId()] = replica.GetNodeId()
	}
	if members := answer.GetMembership(); !maps.Equal(members.GetVoters(), voters) || len(members.GetLearners()) > 0 {
		return fmt.Errorf("the Raft members are %v, but the directory lists %v", members, voters)
	}
	return nil
}

// placed returns the ID of the group's replica that the directory assigns to a node, or 0 if there is none.
func placed(m *clusterv1.RangeMap, groupID uint64, nodeID string) uint64 {
	for _, group := range m.GetGroups() {
		if group.GetGroupId() == groupID {
			return group.ReplicaOn(nodeID).GetReplicaId()
		}
	}
	return 0
}

func groupAgrees(m *clusterv1.RangeMap, group *clusterv1.Group, told []*nodev1.GroupReplica) error {
	if len(told) != len(group.GetReplicas()) {
		return fmt.Errorf("only %d of %d replicas are running", len(told), len(group.GetReplicas()))
	}
	var owned []*clusterv1.Range
	for _, r := range m.GetRanges() {
		if r.GetGroupId() == group.GetGroupId() {
			owned = append(owned, r)
		}
	}
	var faults []error
	for _, replica := range told {
		fault := func(format string, args ...any) {
			faults = append(faults, fmt.Errorf("replica %d: "+format, append([]any{replica.GetReplicaId()}, args...)...))
		}
		if replica.GetError() != "" || replica.GetState() != nodev1.ReplicaState_REPLICA_STATE_RUNNING || !replica.GetInitialised() {
			fault("%s, initialised %v: %s", replica.GetState(), replica.GetInitialised(), replica.GetError())
		}
		if replica.GetLeaderReplicaId() == 0 || replica.GetLeaderReplicaId() != told[0].GetLeaderReplicaId() || replica.GetTerm() != told[0].GetTerm() {
			fault("reports leader %d in term %d, but another replica reports leader %d in term %d",
				replica.GetLeaderReplicaId(), replica.GetTerm(), told[0].GetLeaderReplicaId(), told[0].GetTerm())
		}
		if replica.GetAppliedIndex() != told[0].GetAppliedIndex() {
			fault("has applied index %d, but another replica has %d", replica.GetAppliedIndex(), told[0].GetAppliedIndex())
		}
		if group.GetGroupId() != clusterv1.DirectoryGroup && !sameRanges(replica.GetRanges(), owned) {
			fault("owns the ranges %v, but the directory assigns %v to its group", replica.GetRanges(), owned)
		}
	}
	return errors.Join(faults...)
}

func sameRanges(a, b []*clusterv1.Range) bool {
	if len(a) != len(b) {
		return false
	}
	byID := map[uint64]*clusterv1.Range{}
	for _, r := range a {
		byID[r.GetRangeId()] = r
	}
	for _, r := range b {
		if !proto.Equal(byID[r.GetRangeId()], r) {
			return false
		}
	}
	return true
}
