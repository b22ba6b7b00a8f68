package cluster

import (
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// goneStream is the stream of a disconnected caller, on which gRPC refuses to set headers.
type goneStream struct{ grpc.ServerTransportStream }

func (goneStream) SetHeader(metadata.MD) error {
	return status.Error(codes.Internal, "transport: SendHeader called multiple times")
}

// Routers send hedged requests to two replicas and cancel the slower one. That must not count as an internal error of the node.
func TestCallersThatHaveGoneAreNoFault(t *testing.T) {
	c := NewCallers(New(Options{Record: &clusterv1.Node{}, SetAddress: func(_, _ string) {}}, Identity{}, zap.NewNop()), nil, zap.NewNop())
	ctx := grpc.NewContextWithServerTransportStream(t.Context(), goneStream{})
	if err := c.check(ctx, nodev1.NodeService_QueryLabels_FullMethodName); status.Code(err) != codes.Canceled {
		t.Errorf("got %v", err)
	}
}
