package deletions

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// RemoveBlocks takes single blocks out of the index.
func (d *Deletions) RemoveBlocks(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*nodev1.RemoveBlocksResponse, error) {
	outcome, err := d.Remove(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return &nodev1.RemoveBlocksResponse{Outcome: outcome}, nil
}

// ForgetBlocks removes blocks from the index without deleting their objects.
func (d *Deletions) ForgetBlocks(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*nodev1.RemoveBlocksResponse, error) {
	kind := raftlogv1.Kind_KIND_FORGET_BLOCKS
	if request.GetBlocks().GetReplaced() && d.options.Cluster.Supports(clusterv1.FeatureReplacedBlocks) {
		kind = raftlogv1.Kind_KIND_FORGET_REPLACED_BLOCKS
	}
	outcome, err := d.takeOut(ctx, request, kind, clusterv1.FeatureForgetBlocks)
	return &nodev1.RemoveBlocksResponse{Outcome: outcome}, fault.ToStatus(err, request.GetGroupId())
}

// Remove is RemoveBlocks for callers inside the node. It returns plain errors instead of gRPC status errors.
func (d *Deletions) Remove(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*raftlogv1.RemovalOutcome, error) {
	return d.takeOut(ctx, request, raftlogv1.Kind_KIND_REMOVE_BLOCKS, clusterv1.FeatureRemoveBlocks)
}

func (d *Deletions) takeOut(ctx context.Context, request *nodev1.RemoveBlocksRequest, kind raftlogv1.Kind, feature clusterv1.Feature,
) (*raftlogv1.RemovalOutcome, error) {
	if n := len(request.GetBlocks().GetBlocks()); n == 0 || n > statemachine.RemovalMax {
		return nil, fmt.Errorf("%w: the request has %d blocks, want 1 to %d", fault.ErrBadRequest, n, statemachine.RemovalMax)
	}
	if !request.GetRange().Valid() {
		return nil, fmt.Errorf("%w: the request has no valid range", fault.ErrBadRequest)
	}
	// Replicas of older releases would halt when they apply this command. The router checks the data format too, but the router's map
	// and this node's map may each be out of date.
	if !d.options.Cluster.Supports(feature) {
		return nil, fmt.Errorf("%w: removing blocks needs a newer data format than the one in this node's copy of the range map", fault.ErrNotReady)
	}
	group, err := d.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	outcome := &raftlogv1.RemovalOutcome{}
	command := groups.Command{Kind: kind, Range: request.GetRange(), Payload: request.GetBlocks(), Outcome: outcome}
	if _, err := d.options.Groups.Propose(ctx, group, command); err != nil {
		return nil, err
	}
	return outcome, nil
}
