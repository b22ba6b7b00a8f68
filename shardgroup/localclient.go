package shardgroup

import (
	"context"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/controller"
)

var _ controller.Node = service{}

// remoteClient leaves the call options out.
type remoteClient struct{ nodev1.NodeServiceClient }

// localOrPeer returns what carries out steps on a node, which may be this one.
func (n *Node) localOrPeer(nodeID string) (controller.Node, error) {
	if nodeID == n.ID() {
		return service{node: n}, nil
	}
	client, err := n.cluster.Peer(nodeID)
	if err != nil {
		return nil, err
	}
	return remoteClient{client}, nil
}

func (c remoteClient) ChangeMembership(ctx context.Context, in *nodev1.ChangeMembershipRequest) (*nodev1.ChangeMembershipResponse, error) {
	return c.NodeServiceClient.ChangeMembership(ctx, in)
}

func (c remoteClient) GroupMembership(ctx context.Context, in *nodev1.GroupMembershipRequest) (*nodev1.GroupMembershipResponse, error) {
	return c.NodeServiceClient.GroupMembership(ctx, in)
}

func (c remoteClient) TransferLeader(ctx context.Context, in *nodev1.TransferLeaderRequest) (*nodev1.TransferLeaderResponse, error) {
	return c.NodeServiceClient.TransferLeader(ctx, in)
}

func (c remoteClient) ReplaceRanges(ctx context.Context, in *nodev1.ReplaceRangesRequest) (*nodev1.ReplaceRangesResponse, error) {
	return c.NodeServiceClient.ReplaceRanges(ctx, in)
}

func (c remoteClient) StepMove(ctx context.Context, in *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	return c.NodeServiceClient.StepMove(ctx, in)
}

func (c remoteClient) CopyRange(ctx context.Context, in *nodev1.CopyRangeRequest) (*nodev1.CopyRangeResponse, error) {
	return c.NodeServiceClient.CopyRange(ctx, in)
}

func (c remoteClient) MeasureLoad(ctx context.Context, in *nodev1.MeasureLoadRequest) (*nodev1.MeasureLoadResponse, error) {
	return c.NodeServiceClient.MeasureLoad(ctx, in)
}

func (c remoteClient) DigestReplica(ctx context.Context, in *nodev1.DigestReplicaRequest) (*nodev1.DigestReplicaResponse, error) {
	return c.NodeServiceClient.DigestReplica(ctx, in)
}
