package deletions

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// RemoveBlocks takes single blocks out of the index.
func (d *Deletions) RemoveBlocks(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*nodev1.RemoveBlocksResponse, error) {
	response, err := d.takeOut(ctx, request, raftlogv1.Kind_KIND_REMOVE_BLOCKS, clusterv1.FeatureRemoveBlocks)
	return response, fault.ToStatus(err, request.GetGroupId())
}

// ForgetBlocks removes blocks from the index without deleting their objects.
func (d *Deletions) ForgetBlocks(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*nodev1.RemoveBlocksResponse, error) {
	kind := raftlogv1.Kind_KIND_FORGET_BLOCKS
	if request.GetBlocks().GetReplaced() && d.options.Cluster.Supports(clusterv1.FeatureReplacedBlocks) {
		kind = raftlogv1.Kind_KIND_FORGET_REPLACED_BLOCKS
	}
	response, err := d.takeOut(ctx, request, kind, clusterv1.FeatureForgetBlocks)
	return response, fault.ToStatus(err, request.GetGroupId())
}

// Remove is RemoveBlocks for callers inside the node. It returns plain errors instead of gRPC status errors.
func (d *Deletions) Remove(ctx context.Context, request *nodev1.RemoveBlocksRequest) (*raftlogv1.RemovalOutcome, error) {
	response, err := d.takeOut(ctx, request, raftlogv1.Kind_KIND_REMOVE_BLOCKS, clusterv1.FeatureRemoveBlocks)
	return response.GetOutcome(), err
}

func (d *Deletions) takeOut(ctx context.Context, request *nodev1.RemoveBlocksRequest, kind raftlogv1.Kind, feature clusterv1.Feature,
) (*nodev1.RemoveBlocksResponse, error) {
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
	outcome, blocks := &raftlogv1.RemovalOutcome{}, request.GetBlocks()
	response := &nodev1.RemoveBlocksResponse{Outcome: outcome}
	if request.GetCause() != nodev1.RemovalCause_REMOVAL_CAUSE_UNSPECIFIED {
		blocks, err = d.recordRemoval(ctx, group, request, response, kind != raftlogv1.Kind_KIND_REMOVE_BLOCKS)
		if err != nil || len(blocks.GetBlocks()) == 0 {
			return response, err
		}
	}
	command := groups.Command{Kind: kind, Range: request.GetRange(), Payload: blocks, Outcome: outcome}
	if _, err := d.options.Groups.Propose(ctx, group, command); err != nil {
		return nil, err
	}
	d.options.Bucket.Changed()
	for _, busy := range outcome.GetBusy() {
		d.options.Recorder.Listed(ctx, blocks.GetTenant(), blocks.GetShard(), busy)
	}
	return response, nil
}

// recordRemoval writes a record for each of the request's blocks that the group has, and returns these blocks. The records
// come first, because the group keeps no trace of a removal from which a missing record could be written later.
func (d *Deletions) recordRemoval(ctx context.Context, group *raft.Replica, request *nodev1.RemoveBlocksRequest,
	response *nodev1.RemoveBlocksResponse, keepsObjects bool,
) (*raftlogv1.RemoveBlocks, error) {
	if d.options.Cluster.Restoring() {
		return nil, errRestoring
	}
	blocks := proto.CloneOf(request.GetBlocks())
	query := statemachine.GetBlocks{Context: ctx, Range: request.GetRange(), Tenant: blocks.GetTenant(), Shard: blocks.GetShard()}
	for _, text := range blocks.GetBlocks() {
		id, err := metastorev1.ParseID(text)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", fault.ErrBadRequest, err)
		}
		query.IDs = append(query.IDs, id)
	}
	found, err := group.Read(ctx, query)
	if err != nil {
		return nil, err
	}
	blocks.Blocks = nil
	for _, encoded := range found.([][]byte) {
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded); err != nil {
			return nil, err
		}
		err := d.options.Recorder.Removing(ctx, block, request.GetCause(), keepsObjects)
		if skipped, is := errors.AsType[owner.NotOwned](err); is {
			response.Unrecorded = skipped.Error()
		} else if err != nil {
			return nil, fmt.Errorf("%w: block %s stays, because its removal cannot be recorded in the bucket: %v; see skerry doctor",
				fault.ErrUnwise, block.GetId(), err)
		}
		blocks.Blocks = append(blocks.Blocks, block.GetId())
	}
	return blocks, nil
}
