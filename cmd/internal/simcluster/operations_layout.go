package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file has the operations that change ranges, groups and nodes.

const groupsMax = 4

// change builds a request from the current range map and sends it, and retries both until the cluster accepts. It then waits until
// the function left, which describes the remaining work, returns nil, or until a restore has replaced the cluster.
func (o *operation) change(ctx context.Context, plan func(*clusterv1.Map, *nodev1.OperateRequest),
	left func(*nodev1.OperateResponse, *nodev1.ClusterStateResponse) error) error {
	var response *nodev1.OperateResponse
	var clusterID string
	refusal := await(ctx, time.Minute, func() error {
		c := o.live.Load()
		state, err := c.state(ctx)
		if err != nil {
			return err
		}
		m, err := clusterv1.NewMap(state.GetMap())
		if err != nil {
			return err
		}
		request := &nodev1.OperateRequest{}
		plan(m, request)
		clusterID = state.GetMap().GetCluster().GetClusterId()
		if response, err = c.operate(ctx, request); err == nil {
			o.say("is accepted: %v", request)
		}
		return err
	})
	if refusal != nil {
		return errors.New(refusal.Error()) // The cluster may have good reasons to refuse a change, so this is not errStuck.
	}
	return o.repeat(ctx, func(c *cluster) error {
		state, err := c.state(ctx)
		if err != nil || state.GetMap().GetCluster().GetClusterId() != clusterID {
			return err
		}
		return left(response, state)
	})
}

func operationLeft(response *nodev1.OperateResponse, state *nodev1.ClusterStateResponse) error {
	for _, op := range state.GetOperations() {
		if op.GetOperationId() == response.GetOperationId() && !op.Ended() {
			return fmt.Errorf("operation %d is in %s", op.GetOperationId(), op.GetState())
		}
	}
	return nil
}

func dataGroups(m *clusterv1.Map) []*clusterv1.Group { return m.Proto().GetGroups()[1:] }

// point returns the position in the hash space that the operation works on: that of a shard's segments, or of a shard of its tenant.
func (o *operation) point() (clusterv1.Keyspace, uint64) {
	if o.focus.Stream {
		return clusterv1.BlockPoint("", o.focus.Shard)
	}
	return clusterv1.BlockPoint(o.tenant.name, o.focus.Shard)
}

// move gives a range with data to another group. Sometimes it first splits or merges the range.
func (o *operation) move(ctx context.Context) error {
	defer o.model.begin(&o.model.moves)()
	keyspace, point := o.point()
	if keyspace == clusterv1.Keyspace_KEYSPACE_TENANT {
		o.touched = 1 << o.tenant.lane
	}
	if o.random.IntN(3) == 0 {
		err := o.change(ctx, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
			id := m.Lookup(keyspace, point).GetRangeId()
			request.Action = &nodev1.OperateRequest_Merge{Merge: &nodev1.MergeAction{RangeId: id}}
			if o.random.IntN(2) == 0 {
				request.Action = &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: id, At: pick(o.random, []uint64{0, point})}}
			}
		}, operationLeft)
		if errors.Is(err, errStuck) {
			return err
		}
	}
	return o.change(ctx, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
		r, groups := m.Lookup(keyspace, point), shuffled(o.random, slices.Clone(dataGroups(m)))
		to := groups[max(0, slices.IndexFunc(groups, func(g *clusterv1.Group) bool { return g.GetGroupId() != r.GetGroupId() }))]
		request.Action = &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: r.GetRangeId(), GroupId: to.GetGroupId()}}
	}, operationLeft)
}

// changeGroups creates a group and moves a range, or removes a group that has data.
func (o *operation) changeGroups(ctx context.Context) error {
	defer o.model.begin(&o.model.moves)()
	creates := false
	err := o.change(ctx, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
		creates = len(dataGroups(m)) <= 2+o.random.IntN(groupsMax-2)
		request.Action = &nodev1.OperateRequest_RemoveGroup{RemoveGroup: &nodev1.RemoveGroupAction{GroupId: m.Lookup(o.point()).GetGroupId()}}
		if creates {
			request.Action = &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: 1}}
		}
	}, func(_ *nodev1.OperateResponse, state *nodev1.ClusterStateResponse) error {
		for _, g := range state.GetMap().GetGroups() {
			if g.GetState() != clusterv1.GroupState_GROUP_STATE_ACTIVE {
				return fmt.Errorf("group %d is in %s", g.GetGroupId(), g.GetState())
			}
		}
		return nil
	})
	if err != nil || !creates {
		return err
	}
	return o.move(ctx)
}

// rebalance also checks that the plan splits no tenant with a size limit, because that would turn the limit off.
func (o *operation) rebalance(ctx context.Context) error {
	var whole map[*tenant]uint64
	began := time.Now()
	return o.change(ctx, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
		whole = o.model.enforceableLimits(m.Proto())
		goal := &clusterv1.RebalanceGoal{StreamGroups: 1 + o.random.Uint32N(2), Fill: true}
		request.Action = &nodev1.OperateRequest_Rebalance{Rebalance: &nodev1.RebalanceAction{Action: nodev1.RebalanceAction_ACTION_START, Goal: goal}}
	}, func(response *nodev1.OperateResponse, state *nodev1.ClusterStateResponse) error {
		err := rebalanceLeft(response, state)
		if err == nil {
			o.model.judgeWhole(whole, began, state.GetMap())
		}
		return err
	})
}

func rebalanceLeft(response *nodev1.OperateResponse, state *nodev1.ClusterStateResponse) error {
	if r := state.GetRebalance().GetRebalance(); r.Open() && r.GetId() == response.GetRebalanceId() {
		return fmt.Errorf("the rebalance runs: %s", state.GetRebalance().GetWaits())
	}
	return nil
}

// isolate gives the tenant a group of its own. The operation changeGroups may undo that, by removing the group.
func (o *operation) isolate(ctx context.Context) error {
	o.touched = 1 << o.tenant.lane
	defer o.model.begin(&o.model.moves)()
	return o.change(ctx, func(_ *clusterv1.Map, request *nodev1.OperateRequest) {
		request.Action = &nodev1.OperateRequest_IsolateTenant{IsolateTenant: o.tenant.name}
	}, rebalanceLeft)
}

// moveTenant gives the whole tenant to any group.
func (o *operation) moveTenant(ctx context.Context) error {
	o.touched = 1 << o.tenant.lane
	defer o.model.begin(&o.model.moves)()
	return o.change(ctx, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
		action := &nodev1.MoveTenantAction{Tenant: o.tenant.name, GroupId: pick(o.random, dataGroups(m)).GetGroupId()}
		request.Action = &nodev1.OperateRequest_MoveTenant{MoveTenant: action}
	}, rebalanceLeft)
}

// placeTenant isolates or moves the tenant. Both are a rebalance with the same moves.
func (o *operation) placeTenant(ctx context.Context) error {
	return pick(o.random, []func(context.Context) error{o.isolate, o.moveTenant})(ctx)
}

func (o *operation) finalize(ctx context.Context) error {
	return o.change(ctx, func(_ *clusterv1.Map, request *nodev1.OperateRequest) {
		request.Action = &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: clusterv1.MaxFormat}}
	}, func(_ *nodev1.OperateResponse, state *nodev1.ClusterStateResponse) error {
		if format := state.GetMap().GetCluster().FormatOrFirst(); format != clusterv1.MaxFormat {
			return fmt.Errorf("the data format is %d", format)
		}
		return nil
	})
}

// grow adds nodes until the cluster has the given number, and waits for the replicas.
func (o *operation) grow(ctx context.Context, nodes int) error {
	for c := o.live.Load(); len(c.members()) < nodes; {
		c.addNode().start()
	}
	return o.repeat(ctx, func(c *cluster) error { return c.settled(ctx) })
}

func (o *operation) join(ctx context.Context) error {
	if len(o.live.Load().members()) == nodesMax {
		if err := o.leave(ctx); err != nil {
			return err
		}
	}
	return o.grow(ctx, len(o.live.Load().members())+1)
}

// leave shrinks the cluster by at least one node. Each node is either decommissioned, or crashes and is marked as lost.
func (o *operation) leave(ctx context.Context) error {
	c := o.live.Load()
	err := o.grow(ctx, nodesMin+1)
	for stay := nodesMin + o.random.IntN(len(c.members())-nodesMin)/2; err == nil && len(c.members()) > stay; {
		err = o.removeNode(ctx, pick(o.random, []clusterv1.NodeState{clusterv1.NodeState_NODE_STATE_DECOMMISSIONING, clusterv1.NodeState_NODE_STATE_LOST}))
	}
	return err
}

func (o *operation) removeNode(ctx context.Context, how clusterv1.NodeState) error {
	c := o.live.Load()
	m := pick(o.random, c.members())
	id := m.node.Load().ID()
	o.say("sets %s to %s", m.address, how)
	m.dismissed.Store(true)
	if how == clusterv1.NodeState_NODE_STATE_LOST {
		defer o.model.begin(&o.faults)()
		c.lose(m)
	}
	err := o.repeat(ctx, func(c *cluster) error {
		state, err := c.state(ctx)
		stays := func(n *clusterv1.Node) bool {
			return n.GetNodeId() == id && n.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED
		}
		if err != nil || !slices.ContainsFunc(state.GetMap().GetNodes(), stays) {
			return err
		}
		_, err = c.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_SetNodeState{SetNodeState: &raftlogv1.SetNodeState{NodeId: id, State: how}}})
		return errors.Join(err, fmt.Errorf("the node is not removed yet; the plan is %q", state.GetPlan()))
	})
	c.lose(m)
	return errors.Join(err, o.keep(&remains{nodes: []*machine{m}, mustStop: true}), o.grow(ctx, nodesMin))
}
