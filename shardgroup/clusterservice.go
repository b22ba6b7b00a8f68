package shardgroup

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/membership"
	"github.com/skerrydb/skerry/statemachine"
)

// Hello is served in every phase of the node's life. It refuses calls from nodes that the cluster has removed or replaced, so that
// those nodes find out before they start a replica.
func (s service) Hello(_ context.Context, request *nodev1.HelloRequest) (*nodev1.HelloResponse, error) {
	n := s.node
	clusterID := n.ClusterID()
	if request.GetClusterId() == clusterID && clusterID != "" {
		if err := cluster.Outlived(n.cluster.Map(), request.GetNode()); err != nil {
			return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
		}
		n.cluster.Book.Learn(request.GetNode())
	}
	known, _ := n.cluster.Watch()
	return &nodev1.HelloResponse{
		Clock: n.clock.wall(), Node: n.cluster.Record, ClusterId: clusterID, Nodes: n.cluster.Book.All(), MapVersion: n.cluster.Maps.Version(),
		Founding: n.cluster.FirstMap(), Phase: n.member.Phase(), ProcessId: n.processID, Predecessors: known.GetPredecessors(),
	}, nil
}

// Found makes a waiting node part of a new cluster.
func (s service) Found(ctx context.Context, request *nodev1.FoundRequest) (*nodev1.FoundResponse, error) {
	n := s.node
	if request.GetNodeId() != n.ID() {
		return nil, fault.ToStatus(fmt.Errorf("%w: this is node %s, not %s: its data directory has changed; create the cluster again with the node's current id",
			fault.ErrUnwanted, n.ID(), request.GetNodeId()), clusterv1.DirectoryGroup)
	}
	founding := n.cluster.FirstMap()
	// The node may have joined the cluster in the meantime, after a majority of the other nodes had bootstrapped it.
	joined := founding == nil && n.ClusterID() != "" && n.ClusterID() == request.GetMap().GetCluster().GetClusterId()
	if joined || founding != nil && proto.Equal(founding, request.GetMap()) {
		return &nodev1.FoundResponse{}, nil
	}
	if request.GetNeedsFreeBucket() {
		err := n.bucket.CheckFree(ctx)
		if err != nil {
			return nil, err
		}
	}
	// A cluster stops the nodes of its predecessors on contact, so it must not even be created beside a running one.
	if request.GetNeedsStoppedOwner() {
		trial := &nodev1.OperateRequest{RequestId: []byte(request.GetMap().GetCluster().GetClusterId()), DryRun: true}
		if _, err := n.bucket.CompleteTakeOver(ctx, trial, &nodev1.OperateResponse{}); err != nil {
			return nil, err
		}
	}
	if err := n.member.Found(ctx, request.GetMap()); err != nil {
		return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	return &nodev1.FoundResponse{}, nil
}

// Join adds the calling node to the cluster. A node without a replica of the directory forwards the request, at most one hop.
func (s service) Join(ctx context.Context, request *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	n := s.node
	clusterID := n.ClusterID()
	switch {
	case clusterID == "":
		return nil, fault.ToStatus(fmt.Errorf("%w: this node is not part of a cluster yet", fault.ErrNotReady), clusterv1.DirectoryGroup)
	case request.GetClusterId() != "" && request.GetClusterId() != clusterID:
		return nil, fault.ToStatus(fmt.Errorf("%w: the responding node is in cluster %s, but the joining node belongs to cluster %s: "+
			"correct the joining node's -join; only if its cluster is gone for good, start that node with an empty data directory",
			fault.ErrOtherCluster, clusterID, request.GetClusterId()), clusterv1.DirectoryGroup)
	case request.GetNode().GetNodeId() == "":
		return nil, fault.ToStatus(fmt.Errorf("%w: the request has no node id", fault.ErrBadRequest), clusterv1.DirectoryGroup)
	}
	if n.host.Replica(clusterv1.DirectoryGroup) == nil && !request.GetForwarded() {
		return membership.Forward(ctx, n.member, func(ctx context.Context, client nodev1.NodeServiceClient) (*nodev1.JoinResponse, error) {
			onward := proto.CloneOf(request)
			onward.Forwarded = true
			return client.Join(ctx, onward)
		})
	}
	m, err := n.member.Admit(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	return &nodev1.JoinResponse{Map: m.Proto()}, nil
}

// WatchMap streams updates of this node's copy of the map, until the caller disconnects or the node stops.
func (s service) WatchMap(request *nodev1.WatchMapRequest, stream grpc.ServerStreamingServer[clusterv1.MapUpdate]) error {
	version := request.GetVersion()
	for {
		updates, now, changed := s.node.cluster.Maps.Since(version)
		for _, update := range updates {
			if err := stream.Send(update); err != nil {
				return err
			}
		}
		version = now
		select {
		case <-changed:
		case <-stream.Context().Done():
			return fault.ToStatus(stream.Context().Err(), clusterv1.DirectoryGroup)
		case <-s.node.life.Done():
			return fault.ToStatus(fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady), clusterv1.DirectoryGroup)
		}
	}
}

func (s service) Heartbeat(_ context.Context, request *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	c, keeper := s.node.controller.Load(), s.node.keeper.Load()
	if c == nil || keeper == nil {
		return nil, groups.NotLeader(s.node.groups, clusterv1.DirectoryGroup)
	}
	if err := c.Hear(request.GetReport()); err != nil {
		return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	s.node.bucket.Learn(request.GetReport().GetOwnerMemory())
	keeper.Hear(request.GetReport())
	memory := proto.CloneOf(s.node.bucket.State())
	memory.Standing = keeper.Standing()
	return &nodev1.HeartbeatResponse{
		OwnerMemory: memory, ReadyObstacle: c.ReadyObstacle(request), Sick: c.Sick(request.GetReport()),
		MapVersion: s.node.cluster.Maps.Version(), Clock: c.Compare(), Silent: c.Silent(), StopObstacle: c.StopObstacle(request.GetReport()),
	}, nil
}

func (s service) ClusterState(ctx context.Context, _ *nodev1.ClusterStateRequest) (*nodev1.ClusterStateResponse, error) {
	c := s.node.controller.Load()
	if c == nil {
		return nil, groups.NotLeader(s.node.groups, clusterv1.DirectoryGroup)
	}
	answer, err := c.State(ctx)
	return answer, fault.ToStatus(err, clusterv1.DirectoryGroup)
}

func (s service) Operate(ctx context.Context, request *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	c, keeper := s.node.controller.Load(), s.node.keeper.Load()
	if c == nil || keeper == nil {
		return nil, groups.NotLeader(s.node.groups, clusterv1.DirectoryGroup)
	}
	if request.GetTakeOver() != nil { // If the bucket's owner still runs, the directory must not record a takeover either.
		trial := &nodev1.OperateRequest{RequestId: request.GetRequestId(), Supersede: request.GetSupersede(), DryRun: true}
		if _, err := s.node.bucket.CompleteTakeOver(ctx, trial, &nodev1.OperateResponse{}); err != nil {
			return nil, err
		}
	}
	recorder := s.node.features.recorder
	if !request.GetDryRun() && !s.node.cluster.Restoring() && (request.GetRecordRebuild() > 0 || request.GetTakeOver() != nil) {
		defer recorder.Origin(ctx) // The record needs both a rebuild and the bucket, which come in either order.
	}
	if before := request.GetRecordRebuild(); before > 0 {
		if !request.GetDryRun() {
			s.node.bucket.MarkRebuilt(time.Unix(0, min(before, time.Now().UnixNano())))
		}
		return &nodev1.OperateResponse{MapVersion: s.node.cluster.Maps.Version()}, nil
	}
	if id := request.GetApplyRecord(); id != "" {
		deletion, err := recorder.Deletion(ctx, id)
		return &nodev1.OperateResponse{RecordedDeletion: deletion}, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	if id := request.GetLeaveOutRecord(); id != "" && !request.GetDryRun() {
		err := recorder.LeaveOut(ctx, id, "by the operator "+request.GetActor())
		return &nodev1.OperateResponse{Changed: true}, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	finishes := request.GetAdvanceRestoration().GetState() == clusterv1.Restoration_STATE_DONE
	if finishes && keeper.Standing().GetOutdated() {
		return nil, status.Error(codes.FailedPrecondition, "another copy of this cluster has used the bucket last, "+
			"so the restore cannot end: see skerry doctor")
	}
	if finishes && request.GetDryRun() {
		if err := s.node.checkDeletionsApplied(ctx); err != nil {
			return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
		}
	}
	answer, err := c.Operate(ctx, request)
	if err == nil && finishes && !request.GetDryRun() {
		recorder.Origin(ctx)
	}
	if err == nil && request.GetTakeOver() != nil {
		if answer, err = s.node.bucket.CompleteTakeOver(ctx, request, answer); err != nil {
			return nil, err
		}
		var steps []string
		steps, err = keeper.TakeOver(ctx, request)
		answer.Steps = append(answer.Steps, steps...)
		answer.Changed = answer.Changed || (len(steps) > 0 && !request.GetDryRun())
		// Nothing can be deleted during a restore.
		if err == nil && !request.GetDryRun() && !s.node.cluster.Restoring() && s.node.bucket.Store() != nil {
			err = s.node.features.Deletions.AwaitRecords(ctx)
		}
	}
	return answer, fault.ToStatus(err, clusterv1.DirectoryGroup)
}

func (s service) ChangeMembership(ctx context.Context, request *nodev1.ChangeMembershipRequest) (*nodev1.ChangeMembershipResponse, error) {
	g, err := s.node.groups.Replica(request.GetGroupId())
	if err == nil {
		err = g.ChangeMembership(ctx, request)
	}
	return &nodev1.ChangeMembershipResponse{}, fault.ToStatus(err, request.GetGroupId())
}

func (s service) GroupMembership(ctx context.Context, request *nodev1.GroupMembershipRequest) (*nodev1.GroupMembershipResponse, error) {
	g, err := s.node.groups.Replica(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	m, err := g.Membership(ctx)
	return &nodev1.GroupMembershipResponse{Membership: m}, fault.ToStatus(err, request.GetGroupId())
}

func (s service) TransferLeader(_ context.Context, request *nodev1.TransferLeaderRequest) (*nodev1.TransferLeaderResponse, error) {
	g, err := s.node.groups.Replica(request.GetGroupId())
	if err == nil {
		err = g.TransferLeader(request.GetReplicaId())
	}
	return &nodev1.TransferLeaderResponse{}, fault.ToStatus(err, request.GetGroupId())
}

// mapTimeout is the timeout for reading the map from the directory.
const mapTimeout = 5 * time.Second

// RangeMap reads the map from the directory. The read is linearizable, so the request's min_version matters only if the directory was
// rolled back. The node's limits on reads do not apply, so that routers can get the map even from an overloaded node.
func (s service) RangeMap(ctx context.Context, request *nodev1.RangeMapRequest) (*nodev1.RangeMapResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, s.node.host.Stretch(mapTimeout))
	defer cancel()
	g := s.node.host.Replica(clusterv1.DirectoryGroup)
	if g == nil && !request.GetForwarded() {
		if s.node.ClusterID() == "" {
			// Do not return UNAVAILABLE, which routers would retry. Their requests must fail now, not wait until an operator bootstraps
			// a cluster.
			return nil, status.Error(codes.FailedPrecondition, s.node.member.Waiting().Error())
		}
		return membership.Forward(ctx, s.node.member, func(ctx context.Context, client nodev1.NodeServiceClient) (*nodev1.RangeMapResponse, error) {
			return client.RangeMap(ctx, &nodev1.RangeMapRequest{MinVersion: request.GetMinVersion(), Forwarded: true})
		})
	}
	if g == nil {
		return nil, fault.ToStatus(fmt.Errorf("group %d: %w", clusterv1.DirectoryGroup, fault.ErrNotHere), clusterv1.DirectoryGroup)
	}
	answer, err := g.Read(ctx, statemachine.ReadMap{})
	if err != nil {
		return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	m := answer.(*clusterv1.RangeMap)
	if m == nil || m.GetCluster().GetMapVersion() < request.GetMinVersion() {
		return nil, fault.ToStatus(fmt.Errorf("%w: the directory group has map version %d, but the request needs at least %d",
			fault.ErrNotReady, m.GetCluster().GetMapVersion(), request.GetMinVersion()), clusterv1.DirectoryGroup)
	}
	return &nodev1.RangeMapResponse{Map: m}, nil
}

// GroupStatus describes the replicas on the node. It does not wait for them to catch up.
func (s service) GroupStatus(context.Context, *nodev1.GroupStatusRequest) (*nodev1.GroupStatusResponse, error) {
	response := &nodev1.GroupStatusResponse{NodeId: s.node.ID(), Disk: s.node.disk.report()}
	for _, g := range s.node.host.Replicas() {
		replica := g.Describe()
		s.node.host.DescribeFailure(replica)
		response.Replicas = append(response.Replicas, replica)
	}
	response.Replicas = append(response.Replicas, s.node.member.Absent()...)
	return response, nil
}

// Retire makes the node fail with ErrRetired. It refuses if the cluster's directory is still available.
func (s service) Retire(ctx context.Context, request *nodev1.RetireRequest) (*nodev1.RetireResponse, error) {
	refuse := func(format string, args ...any) (*nodev1.RetireResponse, error) {
		return nil, fault.ToStatus(fmt.Errorf("%w: %s", fault.ErrUnwanted, fmt.Sprintf(format, args...)), clusterv1.DirectoryGroup)
	}
	if id := s.node.ClusterID(); id == "" || id != request.GetClusterId() {
		return refuse("the node does not belong to cluster %.64q", request.GetClusterId())
	}
	if _, err := s.RangeMap(ctx, &nodev1.RangeMapRequest{}); err == nil {
		return refuse("the directory group has a quorum, so the cluster does not need a full recovery")
	}
	if ctx.Err() != nil {
		return nil, fault.ToStatus(ctx.Err(), clusterv1.DirectoryGroup)
	}
	s.node.fail(fmt.Errorf("%w: %s", fault.ErrRetired, fault.Reportable(request.GetReason())))
	return &nodev1.RetireResponse{}, nil
}
