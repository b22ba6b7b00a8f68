package shardgroup

import (
	"context"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// RestoreGroup fills only groups that the map says are restored from that backup.
func (s service) RestoreGroup(ctx context.Context, request *nodev1.RestoreGroupRequest) (*nodev1.RestoreGroupResponse, error) {
	response := &nodev1.RestoreGroupResponse{Progress: &raftlogv1.RestoreProgress{}}
	return response, fault.ToStatus(s.restoreGroup(ctx, request, response.Progress), request.GetGroupId())
}

func (s service) restoreGroup(ctx context.Context, request *nodev1.RestoreGroupRequest, progress *raftlogv1.RestoreProgress) error {
	if s.node.disk.roomForBlocks() != nil { // a step through another replica would fill it, too
		return fmt.Errorf("%w: the disk is almost full: make room, or take a larger one", fault.ErrUnwanted)
	}
	g, err := s.dataGroup(request.GetGroupId())
	if err != nil {
		return err
	}
	r := s.node.cluster.Map().Proto().GetCluster().GetRestoration()
	if r.GetBackupId() != request.GetStep().GetBackupId() || !slices.Contains(r.GetGroupIds(), g.GroupID) {
		return fmt.Errorf("%w: group %d is not restored from backup %.64q", fault.ErrUnwanted, g.GroupID, request.GetStep().GetBackupId())
	}
	payload, err := request.GetStep().MarshalVT()
	if err != nil {
		return err
	}
	result, err := g.Propose(ctx, &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_RESTORE, RequestId: raft.NewRequestID(), Payload: payload})
	if err != nil {
		return err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
		return progress.UnmarshalVT(result.GetPayload())
	case raftlogv1.Result_STATUS_ROUTE: // the group has no identity yet
		return &statemachine.RouteRefusal{Detail: result.GetRoute()}
	}
	return fmt.Errorf("%w: %s", fault.ErrUnwanted, result.GetMessage())
}

// Retire has the node fail with ErrRetired, unless its cluster's directory answers.
func (s service) Retire(ctx context.Context, request *nodev1.RetireRequest) (*nodev1.RetireResponse, error) {
	refuse := func(format string, args ...any) (*nodev1.RetireResponse, error) {
		return nil, fault.ToStatus(fmt.Errorf("%w: %s", fault.ErrUnwanted, fmt.Sprintf(format, args...)), clusterv1.DirectoryGroup)
	}
	if id := s.node.ClusterID(); id == "" || id != request.GetClusterId() {
		return refuse("the node is not of cluster %.64q", request.GetClusterId())
	}
	if _, err := s.RangeMap(ctx, &nodev1.RangeMapRequest{}); err == nil {
		return refuse("the directory has a majority: the cluster needs no recovery as a whole")
	}
	if ctx.Err() != nil {
		return nil, fault.ToStatus(ctx.Err(), clusterv1.DirectoryGroup)
	}
	s.node.fail(fmt.Errorf("%w: %s", fault.ErrRetired, fault.Reportable(request.GetReason())))
	return &nodev1.RetireResponse{}, nil
}
