package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Pin forwards the request to the node whose id is in the request.
func (s *Service) Pin(ctx context.Context, request *nodev1.PinRequest) (*nodev1.PinResponse, error) {
	return passOn(ctx, s, "Pin", request, nodev1.NodeServiceClient.Pin)
}

// ReadTable forwards the request to the node whose id is in the request.
func (s *Service) ReadTable(ctx context.Context, request *nodev1.ReadTableRequest) (*nodev1.ReadTableResponse, error) {
	return passOn(ctx, s, "ReadTable", request, nodev1.NodeServiceClient.ReadTable)
}

// RestoreGroup forwards the request to the node whose id is in the request.
func (s *Service) RestoreGroup(ctx context.Context, request *nodev1.RestoreGroupRequest) (*nodev1.RestoreGroupResponse, error) {
	return passOn(ctx, s, "RestoreGroup", request, nodev1.NodeServiceClient.RestoreGroup)
}

// passOn forwards a request to the node whose id is in the request. It does not retry, because the client chooses which node to try next.
func passOn[Q interface{ GetNodeId() string }, A any](ctx context.Context, s *Service, name string, request Q,
	method nodeMethod[Q, *A],
) (*A, error) {
	m, err := s.currentMap(ctx, name)
	if err != nil {
		return nil, err
	}
	node := m.Node(request.GetNodeId())
	if node == nil || node.Gone() {
		return nil, status.Errorf(codes.Unavailable, "node %.64q is not in the router's map of the cluster", request.GetNodeId())
	}
	ctx, cancel := context.WithTimeout(ctx, s.options.LongBudget)
	defer cancel()
	return askNode(ctx, s, node, name, sending(method, request))
}
