package shardgroup

import (
	"context"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// service implements the node API. It serves the calls about the cluster and its members; the embedded features serve the rest.
type service struct {
	// Unlike UnimplementedNodeServiceServer, this type has no default methods, so the build fails if a method of the API is missing.
	nodev1.UnsafeNodeServiceServer
	*features
	node *Node
}

// Service returns the node's API. The node keeps no reference to a request after the call returns, with one exception: if the caller
// gives up waiting, the pending Raft proposal may still reference the request's block.
func (n *Node) Service() nodev1.NodeServiceServer { return n.service() }

func (n *Node) service() service { return service{features: &n.features, node: n} }

// ownService is the node API for calls of the node to itself.
type ownService struct{ service }

// AcceptTransfers skips decoding and validating the blocks, because the transfers that a node sends to itself contain only validated blocks.
func (s ownService) AcceptTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error) {
	return s.AcceptOwnTransfers(ctx, request)
}
