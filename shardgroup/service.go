package shardgroup

import (
	"context"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// service is the node API. The features serve their own calls; the service itself serves those about the cluster and its members.
type service struct {
	// Every call is there, or the build fails.
	nodev1.UnsafeNodeServiceServer
	*features
	node *Node
}

// Service returns the node's API. Requests are not kept after a call returns,
// except that a proposal whose caller left may still hold its block.
func (n *Node) Service() nodev1.NodeServiceServer { return n.service() }

func (n *Node) service() service { return service{features: &n.features, node: n} }

// ownService is the node API for calls of the node to itself.
type ownService struct{ service }

// AcceptTransfers does not look into the blocks: those of the node's own relays are checked already, and stay encoded.
func (s ownService) AcceptTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error) {
	return s.AcceptOwnTransfers(ctx, request)
}
