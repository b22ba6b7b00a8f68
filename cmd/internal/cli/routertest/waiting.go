package routertest

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// WaitingNode is a fake node that waits for skerry init.
type WaitingNode struct {
	nodev1.UnimplementedNodeServiceServer
	Address string

	mu     sync.Mutex
	Says   *nodev1.HelloResponse
	Refuse error         // the error that Found returns
	Slow   time.Duration // the delay before Found responds
	Founds int
	// Joins simulates a node that joins the cluster by itself just before the Found call arrives.
	Joins bool
}

func (n *WaitingNode) Hello(context.Context, *nodev1.HelloRequest) (*nodev1.HelloResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return proto.CloneOf(n.Says), nil
}

func (n *WaitingNode) Found(ctx context.Context, request *nodev1.FoundRequest) (*nodev1.FoundResponse, error) {
	if !retry.Pause(ctx, n.Slow) {
		return nil, ctx.Err()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Joins {
		n.Says.ClusterId = request.GetMap().GetCluster().GetClusterId()
	}
	if n.Refuse != nil {
		return nil, n.Refuse
	}
	if request.GetNodeId() != n.Says.GetNode().GetNodeId() {
		return nil, status.Error(codes.InvalidArgument, "meant another node")
	}
	if n.Says.ClusterId != "" && !proto.Equal(n.Says.Founding, request.GetMap()) {
		return nil, status.Error(codes.FailedPrecondition, "has another cluster")
	}
	n.Founds++
	n.Says.ClusterId, n.Says.Founding = request.GetMap().GetCluster().GetClusterId(), request.GetMap()
	n.Says.Nodes = request.GetMap().GetNodes()
	return &nodev1.FoundResponse{}, nil
}

// StartWaitingNode starts a WaitingNode that serves until the test ends.
func StartWaitingNode(t *testing.T, change func(*clusterv1.Node)) *WaitingNode {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := listener.Addr().String()
	n := &WaitingNode{Address: address, Says: &nodev1.HelloResponse{Phase: "waiting", Node: &clusterv1.Node{
		NodeId: uuid.New().String(), ApiAddress: address, RaftAddress: "127.0.0.1:1" + address[len("127.0.0.1:"):],
	}}}
	if change != nil {
		change(n.Says.Node)
	}
	server := grpc.NewServer(grpc.ForceServerCodecV2(wirecodec.Codec{}))
	nodev1.RegisterNodeServiceServer(server, n)
	healthv1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener) //nolint:errcheck // ends with the server
	t.Cleanup(server.Stop)
	return n
}
