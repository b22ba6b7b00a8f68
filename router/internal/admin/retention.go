package admin

import (
	"context"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

const removalMax = 1000

// ApproveRetention sends an operator's approval of a retention period to the groups. Groups succeed or fail independently, and a group
// that failed is listed with its error.
func (s *Service) ApproveRetention(ctx context.Context, request *adminv1.ApproveRetentionRequest) (*adminv1.ApproveRetentionResponse, error) {
	approval := request.GetApproval()
	bySize := request.GetSizeLimit() > 0
	valid := (approval.GetPeriod() > 0) != bySize && approval.GetUntil() > 0 && utf8.ValidString(approval.GetTenant())
	if request.GetPlanId() != "" {
		valid = approval == nil && !bySize
	}
	if !valid {
		return nil, status.Error(codes.InvalidArgument, "an approval needs either the id of a plan, "+
			"or a positive retention period or a size limit, an end time, and a tenant name in valid UTF-8")
	}
	if err := s.needsFormat(ctx, clusterv1.FeatureRetentionApprovals, fanout.ApproveRetentionCall, "approving retention"); err != nil {
		return nil, err
	}
	answers, err := askGroups(ctx, s, fanout.ApproveRetentionCall, request.GetGroupIds(), 0,
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.ApproveRetentionResponse, error) {
			return node.ApproveRetention(ctx, &nodev1.ApproveRetentionRequest{
				GroupId: id, Approval: approval, DryRun: request.GetDryRun(), SizeLimit: request.GetSizeLimit(),
				PlanId: request.GetPlanId(),
			})
		})
	if err != nil {
		return nil, err
	}
	response := &adminv1.ApproveRetentionResponse{}
	for _, a := range answers {
		response.Groups = append(response.Groups, &adminv1.GroupApproval{GroupId: a.group, Outcome: a.answer, Error: a.fault})
	}
	return response, nil
}

// UndoRetention asks groups to keep the objects of blocks that retention has recently removed.
func (s *Service) UndoRetention(ctx context.Context, request *adminv1.UndoRetentionRequest) (*adminv1.UndoRetentionResponse, error) {
	if request.GetSince() <= 0 {
		return nil, status.Error(codes.InvalidArgument, "a start time is required: removals made since that time will be undone")
	}
	if err := s.needsFormat(ctx, clusterv1.FeatureRetentionApprovals, fanout.UndoRetentionCall, "undoing removals"); err != nil {
		return nil, err
	}
	if request.GetTenant() != "" {
		if err := s.needsFormat(ctx, clusterv1.FeatureTenantUndo, fanout.UndoRetentionCall, "an undo for one tenant"); err != nil {
			return nil, err
		}
	}
	return s.changeRetained(ctx, request.GetGroupIds(),
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.UndoRetentionResponse, error) {
			return node.UndoRetention(ctx, &nodev1.UndoRetentionRequest{
				GroupId: id, Since: request.GetSince(), DryRun: request.GetDryRun(), Tenant: request.GetTenant(),
			})
		})
}

// PurgeRetained asks all groups, because a group keeps the tombstones of a tenant that has moved away for a while.
func (s *Service) PurgeRetained(ctx context.Context, request *nodev1.PurgeRetainedRequest) (*adminv1.UndoRetentionResponse, error) {
	if request.GetTenant() == "" || !utf8.ValidString(request.GetTenant()) {
		return nil, status.Error(codes.InvalidArgument, "a tenant's name in valid UTF-8 is required")
	}
	if err := s.needsFormat(ctx, clusterv1.FeaturePurge, fanout.UndoRetentionCall, "a purge"); err != nil {
		return nil, err
	}
	return s.changeRetained(ctx, nil,
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.UndoRetentionResponse, error) {
			return node.PurgeRetained(ctx, &nodev1.PurgeRetainedRequest{GroupId: id, Tenant: request.GetTenant(), DryRun: request.GetDryRun()})
		})
}

func (s *Service) changeRetained(
	ctx context.Context, ids []uint64, change groupCall[*nodev1.UndoRetentionResponse],
) (*adminv1.UndoRetentionResponse, error) {
	answers, err := askGroups(ctx, s, fanout.UndoRetentionCall, ids, 0, change)
	if err != nil {
		return nil, err
	}
	response := &adminv1.UndoRetentionResponse{}
	for _, a := range answers {
		response.Groups = append(response.Groups, &adminv1.GroupUndone{GroupId: a.group, Outcome: a.answer.GetOutcome(), Error: a.fault})
	}
	return response, nil
}

// RemoveBlocks removes blocks from the index. It sends the request to the group that owns the blocks' tenant and shard.
func (s *Service) RemoveBlocks(ctx context.Context, request *adminv1.RemoveBlocksRequest) (*adminv1.RemoveBlocksResponse, error) {
	return s.takeOut(ctx, request, clusterv1.FeatureRemoveBlocks, nodev1.NodeServiceClient.RemoveBlocks)
}

// ForgetBlocks is like RemoveBlocks, but the blocks' objects are not deleted.
func (s *Service) ForgetBlocks(ctx context.Context, request *adminv1.RemoveBlocksRequest) (*adminv1.RemoveBlocksResponse, error) {
	return s.takeOut(ctx, request, clusterv1.FeatureForgetBlocks, nodev1.NodeServiceClient.ForgetBlocks)
}

func (s *Service) takeOut(ctx context.Context, request *adminv1.RemoveBlocksRequest, feature clusterv1.Feature,
	method nodeMethod[*nodev1.RemoveBlocksRequest, *nodev1.RemoveBlocksResponse],
) (*adminv1.RemoveBlocksResponse, error) {
	blocks := request.GetBlocks()
	if n := len(blocks.GetBlocks()); n == 0 || n > removalMax {
		return nil, status.Errorf(codes.InvalidArgument, "the request has %d blocks, must have 1 to %d", n, removalMax)
	}
	for _, id := range blocks.GetBlocks() {
		if _, err := metastorev1.ParseID(id); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	if !utf8.ValidString(blocks.GetTenant()) {
		return nil, status.Errorf(codes.InvalidArgument, "the tenant %.64q is not UTF-8", blocks.GetTenant())
	}
	if err := s.needsFormat(ctx, feature, fanout.RemoveBlocksCall, "removing blocks"); err != nil {
		return nil, err
	}
	if request.GetCause() != nodev1.RemovalCause_REMOVAL_CAUSE_UNSPECIFIED {
		if err := s.CheckNotRestoring(ctx, fanout.RemoveBlocksCall); err != nil {
			return nil, err
		}
	}
	response := &adminv1.RemoveBlocksResponse{}
	err := s.fanout.Run(ctx, fanout.RemoveBlocksCall, s.options.LongBudget, []fanout.Span{fanout.PointSpan(blocks.GetTenant(), blocks.GetShard())},
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			answer, err := method(node, ctx, &nodev1.RemoveBlocksRequest{GroupId: p.Group, Range: p.Refs[0], Blocks: blocks, Cause: request.GetCause()})
			return func() error {
				response.Outcome = answer.GetOutcome()
				response.Unrecorded = answer.GetUnrecorded()
				return nil
			}, err
		})
	if err != nil {
		return nil, err
	}
	return response, nil
}
