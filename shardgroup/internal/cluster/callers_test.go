package cluster

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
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

type openStream struct{ grpc.ServerTransportStream }

func (openStream) SetHeader(metadata.MD) error { return nil }

// A node without a cluster is called by its fellow founders, or, after the loss of its disk, by its old id.
func TestOnlyCallsForAnotherNodeWarn(t *testing.T) {
	for called, want := range map[string]int{"": 0, "new": 0, "old": 1} {
		core, warnings := observer.New(zap.WarnLevel)
		node := New(Options{Record: &clusterv1.Node{}, SetAddress: func(_, _ string) {}}, Identity{NodeID: "new"}, zap.NewNop())
		c := NewCallers(node, prometheus.NewCounterVec(prometheus.CounterOpts{Name: "refused"}, []string{"reason"}), zap.New(core))
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("skerry-cluster", "ours", "skerry-node", called))
		err := c.check(grpc.NewContextWithServerTransportStream(ctx, openStream{}), nodev1.NodeService_WatchMap_FullMethodName)
		if status.Code(err) != codes.Unavailable || warnings.Len() != want {
			t.Errorf("a call for %q: %v, and %d warnings", called, err, warnings.Len())
		}
	}
}
