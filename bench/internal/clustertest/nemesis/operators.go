package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	// operateTimeout is how long an admin call is retried.
	operateTimeout = 4 * second
	// These limits on new groups and ranges keep the load on the single test machine low.
	groupsMax, rangesMax = 7, 24
	// membersMin is the size below which the cluster is never shrunk.
	membersMin = 3
)

// operate sends an admin operation. If the cluster refuses or is unavailable, it returns a noEffectError.
func (n *Nemesis) operate(ctx context.Context, request *nodev1.OperateRequest) error {
	_, err := n.ask(ctx, request)
	return err
}

// ask is like operate, and also returns the response.
func (n *Nemesis) ask(ctx context.Context, request *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout)
	defer cancel()
	request.Actor, request.Reason = "nemesis", "fault test"
	outcome, err := n.cluster.Operate(ctx, request)
	switch status.Code(err) {
	case codes.OK:
		return outcome, nil
	case codes.FailedPrecondition, codes.InvalidArgument, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Aborted, codes.ResourceExhausted:
	default:
		n.fault("operate %v: %v", request, err)
	}
	return nil, nothing("%v", err)
}

// state returns the cluster state. If the state is unavailable it returns a noEffectError, so that the fault is skipped.
func (n *Nemesis) state(ctx context.Context) (*nodev1.ClusterStateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout)
	defer cancel()
	state, err := n.cluster.State(ctx)
	if err != nil {
		return nil, nothing("state: %v", err)
	}
	return state, nil
}

func (n *Nemesis) setState(ctx context.Context, id string, state clusterv1.NodeState) error {
	return n.operate(ctx, &nodev1.OperateRequest{
		Force:  state == clusterv1.NodeState_NODE_STATE_LOST,
		Action: &nodev1.OperateRequest_SetNodeState{SetNodeState: &raftlogv1.SetNodeState{NodeId: id, State: state}},
	})
}

func transferLeader(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	groups := state.GetMap().GetGroups()
	group := groups[n.random.IntN(len(groups))]
	action := &nodev1.TransferLeaderAction{GroupId: group.GetGroupId()}
	if n.random.IntN(2) == 0 && len(group.GetReplicas()) > 0 {
		action.NodeId = group.GetReplicas()[n.random.IntN(len(group.GetReplicas()))].GetNodeId()
	}
	return fmt.Sprintf("group %d to %q", action.GetGroupId(), action.GetNodeId()), nil,
		n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TransferLeader{TransferLeader: action}})
}

// wanted picks a random member whose state in the directory is UP.
func (n *Nemesis) wanted(ctx context.Context, state *nodev1.ClusterStateResponse) (*clustertest.Node, string, error) {
	for _, node := range n.some(len(n.ids)) {
		if id := n.id(ctx, node); id != "" && stateOf(state, id) == clusterv1.NodeState_NODE_STATE_UP {
			return node, id, nil
		}
	}
	return nil, "", nothing("no node is UP")
}

func stateOf(state *nodev1.ClusterStateResponse, id string) clusterv1.NodeState {
	for _, record := range state.GetMap().GetNodes() {
		if record.GetNodeId() == id {
			return record.GetState()
		}
	}
	return clusterv1.NodeState_NODE_STATE_UNSPECIFIED
}

func countOf(state *nodev1.ClusterStateResponse, of clusterv1.NodeState) int {
	count := 0
	for _, record := range state.GetMap().GetNodes() {
		if record.GetState() == of {
			count++
		}
	}
	return count
}

func drain(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	node, id, err := n.wanted(ctx, state)
	if err != nil {
		return "", nil, err
	}
	// The drain may take effect even if the call fails, so always schedule the request that sets the node back to UP.
	n.pendingStates[id] = clusterv1.NodeState_NODE_STATE_UP
	undo := func() error { return n.sendPendingStates(ctx) }
	return node.Name, undo, n.setState(ctx, id, clusterv1.NodeState_NODE_STATE_DRAINING)
}

// sendPendingStates sends the pending node state changes to the directory. A change that fails stays pending.
func (n *Nemesis) sendPendingStates(ctx context.Context) error {
	for id, state := range n.pendingStates {
		err := n.setState(ctx, id, state)
		if _, ok := errors.AsType[*noEffectError](err); ok {
			n.write(event{Fault: "owed", On: id, Result: err.Error()})
			continue
		}
		if err != nil {
			return err
		}
		delete(n.pendingStates, id)
	}
	return nil
}

func join(_ context.Context, n *Nemesis) (string, func() error, error) {
	node := n.spare()
	if node == nil {
		return "", nil, nothing("no spare node is left")
	}
	n.ids[node] = ""
	return node.Name, nil, errors.Join(node.Wipe(), node.Start())
}

func decommission(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	if up := countOf(state, clusterv1.NodeState_NODE_STATE_UP); up <= membersMin {
		return "", nil, nothing("only %d nodes are UP", up)
	}
	node, id, err := n.wanted(ctx, state)
	if err != nil {
		return "", nil, err
	}
	return node.Name, nil, n.setState(ctx, id, clusterv1.NodeState_NODE_STATE_DECOMMISSIONING)
}

// replace destroys a node's disk, marks the node as lost, and starts an empty node in the same or another slot.
func replace(ctx context.Context, n *Nemesis) (string, func() error, error) {
	node, id, err := n.expendable(ctx)
	if err != nil {
		return "", nil, err
	}
	if err := errors.Join(kill(node), node.Wipe()); err != nil {
		return node.Name, nil, err
	}
	delete(n.ids, node)
	n.pendingStates[id] = clusterv1.NodeState_NODE_STATE_LOST
	undo := func() error {
		if err := n.sendPendingStates(ctx); err != nil || n.pendingStates[id] != 0 {
			return err // the old node is not marked as lost yet, so leave adding a node to the method tend
		}
		_, _, err := join(ctx, n)
		return err
	}
	return node.Name, undo, nil
}

// expendable picks a member whose disk can be destroyed safely. That is safe only if every group has all its replicas, and no node
// that was destroyed earlier is still waiting to be marked as lost. Two of a group's three replicas then remain. Each acknowledged
// write is on at least one of the two, and together they can elect a leader.
func (n *Nemesis) expendable(ctx context.Context) (*clustertest.Node, string, error) {
	if len(n.pendingStates) > 0 {
		return nil, "", nothing("some node state changes are still pending")
	}
	state, err := n.state(ctx)
	if err == nil {
		err = whole(state)
	}
	if err != nil {
		return nil, "", err
	}
	return n.wanted(ctx, state)
}

// whole checks that every group has all its replicas, both in the directory and in its own Raft membership.
func whole(state *nodev1.ClusterStateResponse) error {
	members := map[uint64]*nodev1.GroupReplica{}
	for _, node := range state.GetNodes() {
		for _, replica := range node.GetReport().GetReplicas() {
			if replica.GetLeaderReplicaId() == replica.GetReplicaId() && replica.GetTerm() >= members[replica.GetGroupId()].GetTerm() {
				members[replica.GetGroupId()] = replica
			}
		}
	}
	nodes := state.GetMap().GetNodes()
	up, removed := countOf(state, clusterv1.NodeState_NODE_STATE_UP), countOf(state, clusterv1.NodeState_NODE_STATE_REMOVED)
	if up < membersMin || up+removed < len(nodes) {
		return nothing("%d nodes of %d are UP", up, len(nodes)-removed)
	}
	for _, group := range state.GetMap().GetGroups() {
		voters := members[group.GetGroupId()].GetMembership().GetVoters()
		if len(voters) < membersMin || len(voters) != len(group.GetReplicas()) {
			return nothing("group %d has %d voters in Raft, and %d replicas in the directory", group.GetGroupId(), len(voters), len(group.GetReplicas()))
		}
		for _, replica := range group.GetReplicas() {
			if voters[replica.GetReplicaId()] != replica.GetNodeId() || replica.GetRole() != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER {
				return nothing("group %d has a membership change in progress", group.GetGroupId())
			}
		}
	}
	return nil
}

func split(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	ranges := state.GetMap().GetRanges()
	if len(ranges) >= rangesMax {
		return "", nil, nothing("there are already %d ranges", len(ranges))
	}
	r := ranges[n.random.IntN(len(ranges))]
	action := &nodev1.SplitAction{RangeId: r.GetRangeId()}
	if width := r.GetHi() - r.GetLo(); width > 2 && n.random.IntN(2) == 0 {
		action.At = r.GetLo() + 1 + n.random.Uint64N(width-1)
	}
	return fmt.Sprintf("range %d of group %d", r.GetRangeId(), r.GetGroupId()), nil,
		n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{Split: action}})
}

func merge(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	var fit []*clusterv1.Range
	ranges := state.GetMap().GetRanges()
	for i, r := range ranges[:len(ranges)-1] {
		if next := ranges[i+1]; next.GetKeyspace() == r.GetKeyspace() && next.GetGroupId() == r.GetGroupId() {
			fit = append(fit, r)
		}
	}
	if len(fit) == 0 {
		return split(ctx, n) // nothing can be merged, so split a range for the next merge to use
	}
	r := fit[n.random.IntN(len(fit))]
	return fmt.Sprintf("range %d of group %d", r.GetRangeId(), r.GetGroupId()), nil,
		n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_Merge{Merge: &nodev1.MergeAction{RangeId: r.GetRangeId()}}})
}

func createGroup(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	if count := len(state.GetMap().GetGroups()); count >= groupsMax {
		return "", nil, nothing("there are already %d groups", count)
	}
	return "", nil, n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: 1}}})
}

// id returns a member's node ID, or "" if the ID is not known yet and the node does not respond.
func (n *Nemesis) id(ctx context.Context, node *clustertest.Node) string {
	if n.ids[node] == "" && node.Process.Running() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if id, err := n.cluster.ID(ctx, node); err == nil {
			n.ids[node] = id
		}
	}
	return n.ids[node]
}
