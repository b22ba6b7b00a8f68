package controller

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// act carries out one action of a plan that was made at the given map version. It returns the map version after the action.
func (c *Controller) act(ctx context.Context, picture placement.Picture, a placement.Action, version uint64) (uint64, error) {
	if change := directoryChange(a); change != nil {
		change.ExpectedMapVersion, change.Actor, change.Reason = version, "controller", a.Reason
		outcome, _, err := Change(ctx, c.group, raft.NewRequestID(), change)
		if err != nil {
			return version, err
		}
		return outcome.GetMapVersion(), nil
	}
	leader, client, err := reachLeader(picture, a.Group, c.node)
	if err != nil {
		return version, err
	}
	if a.Kind == placement.TransferLeader {
		return version, c.requestTransfer(ctx, leader, client, a)
	}
	request := &nodev1.ChangeMembershipRequest{GroupId: a.Group, ReplicaId: a.Replica, NodeId: a.Node, ConfigId: a.ConfigID}
	switch a.Kind {
	case placement.RaftAddLearner:
		request.Change = nodev1.ChangeMembershipRequest_CHANGE_ADD_LEARNER
	case placement.RaftPromote:
		// A gap in entries says little, because one entry can take as long as a thousand others.
		if err := c.readsAt(ctx, a); err != nil {
			return version, fmt.Errorf("node %s has not caught up: %w", a.Node, err)
		}
		request.Change = nodev1.ChangeMembershipRequest_CHANGE_ADD_VOTER
	case placement.RaftRemove:
		request.Change = nodev1.ChangeMembershipRequest_CHANGE_REMOVE
	default:
		return version, fmt.Errorf("unknown action %s", a)
	}
	_, err = client.ChangeMembership(ctx, request)
	// Refresh the membership even after an error, because the next plan must start from the actual state.
	return version, errors.Join(err, c.refresh(ctx, client, leader, a.Group))
}

// directoryChange converts an action into a directory change. It returns nil for actions that do not change the directory.
func directoryChange(a placement.Action) *raftlogv1.DirectoryChange {
	switch a.Kind {
	case placement.AddReplica:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_AddReplica{
			AddReplica: &raftlogv1.AddReplica{GroupId: a.Group, NodeId: a.Node}}}
	case placement.SetRole:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_SetReplicaRole{
			SetReplicaRole: &raftlogv1.SetReplicaRole{GroupId: a.Group, ReplicaId: a.Replica, Role: a.Role}}}
	case placement.RemoveReplica:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_RemoveReplica{
			RemoveReplica: &raftlogv1.RemoveReplica{GroupId: a.Group, ReplicaId: a.Replica}}}
	case placement.ActivateGroup:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_ActivateGroup{
			ActivateGroup: &raftlogv1.ActivateGroup{GroupId: a.Group}}}
	case placement.GiveUpNode:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: a.Node, State: clusterv1.NodeState_NODE_STATE_LOST}}}
	case placement.RemoveNode:
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: a.Node, State: clusterv1.NodeState_NODE_STATE_REMOVED}}}
	default:
		return nil
	}
}

// refresh reads a group's membership, so that the next plan need not wait for a report from the group's leader.
func (c *Controller) refresh(ctx context.Context, client peers.Node, leader string, groupID uint64) error {
	answer, err := client.GroupMembership(ctx, &nodev1.GroupMembershipRequest{GroupId: groupID})
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	view, ok := c.views[leader]
	if !ok {
		return nil
	}
	report := proto.CloneOf(view.Report)
	for _, replica := range report.GetReplicas() {
		if replica.GetGroupId() == groupID {
			replica.Membership = answer.GetMembership()
		}
	}
	view.Report = report
	c.views[leader] = view
	return nil
}

// leaderOf returns the node that leads a group. If several replicas claim to lead, the highest term wins.
func leaderOf(p placement.Picture, groupID uint64) string {
	leader, term := "", uint64(0)
	for id, view := range p.Nodes {
		for _, replica := range view.Report.GetReplicas() {
			if replica.GetGroupId() == groupID && replica.GetLeaderReplicaId() == replica.GetReplicaId() && replica.GetTerm() >= term && replica.GetReplicaId() != 0 {
				leader, term = id, replica.GetTerm()
			}
		}
	}
	return leader
}

// reachLeader returns the node that leads a group, and a client for it.
func reachLeader(p placement.Picture, groupID uint64, node func(string) (peers.Node, error)) (string, peers.Node, error) {
	leader := leaderOf(p, groupID)
	if leader == "" {
		return "", nil, fmt.Errorf("%w: group %d has no leader", fault.ErrNotReady, groupID)
	}
	client, err := node(leader)
	return leader, client, err
}

// runOperation completes a split or merge: first the group replaces its ranges, and then the directory records the result. Both steps
// are idempotent. It returns nil if the operation has ended.
func (c *Controller) runOperation(ctx context.Context, operation *clusterv1.Operation) error {
	picture, _, err := c.picture()
	if err != nil {
		return err
	}
	_, client, err := reachLeader(picture, operation.GetGroupId(), c.node)
	if err != nil {
		return err
	}
	answer, err := client.ReplaceRanges(ctx, &nodev1.ReplaceRangesRequest{GroupId: operation.GetGroupId(), Ranges: &raftlogv1.ReplaceRanges{
		OperationId: operation.GetOperationId(), Before: operation.GetBefore(), After: operation.GetAfter(),
	}})
	if err != nil {
		return fmt.Errorf("group %d: %w", operation.GetGroupId(), err) // the call may have succeeded, and will be repeated
	}
	_, _, err = Change(ctx, c.group, raft.NewRequestID(), &raftlogv1.DirectoryChange{
		Actor: "controller", Change: &raftlogv1.DirectoryChange_FinishOperation{
			FinishOperation: &raftlogv1.FinishOperation{OperationId: operation.GetOperationId(), Error: answer.GetRefusal()},
		},
	})
	return err
}
