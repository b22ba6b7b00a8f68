package shardgroup_test

import (
	"strings"
	"testing"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// serveNode serves a node's API over gRPC, and returns a connection to it.
func (cl *cluster) serveNode(node *shardgroup.Node, options ...grpc.ServerOption) *grpc.ClientConn {
	server := grpc.NewServer(options...)
	nodev1.RegisterNodeServiceServer(server, node.Service())
	return cl.connect(server)
}

// A node serves only calls that are addressed to it. Calls that name no target node are served until the data format is raised.
func TestCallsSayWhomTheyMean(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		node, err := cl.open("a", nil)
		if err != nil {
			t.Fatal(err)
		}
		m := cl.inFirstFormat(node, 1)
		channel := cl.serveNode(node, node.ServerOptions()...)
		names := nodev1.Names{ClusterID: m.GetCluster().GetClusterId(), NodeID: node.ID()}
		ask := func(client nodev1.NodeServiceClient) error {
			_, err := client.GroupMembership(t.Context(), &nodev1.GroupMembershipRequest{GroupId: clusterv1.DirectoryGroup})
			return err
		}
		if err := ask(nodev1.NamedClient(channel, names, true)); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "which has no cluster yet") {
			t.Errorf("a node that waits answers as a member: %v", err)
		}
		cl.foundWith(m)
		if err := ask(nodev1.NamedClient(channel, names, true)); err != nil {
			t.Errorf("who is meant refuses: %v", err)
		}
		for _, other := range []nodev1.Names{{ClusterID: uuid.New().String(), NodeID: node.ID()},
			{ClusterID: names.ClusterID, NodeID: uuid.New().String()}} {
			if err := ask(nodev1.NamedClient(channel, other, true)); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), node.ID()) {
				t.Errorf("a call for %+v: %v", other, err)
			}
		}

		// A router names no target node until it has loaded the map.
		if _, err := nodev1.NamedClient(channel, nodev1.Names{}, false).Hello(t.Context(), &nodev1.HelloRequest{}); err != nil {
			t.Error(err)
		}
		nameless := nodev1.NewNodeServiceClient(channel)
		if err := ask(nameless); err != nil {
			t.Errorf("a call without names is refused in format 1: %v", err)
		}
		wait.For(t, "the node's formats", func() bool { return cl.state().GetMap().GetNodes()[0].GetMaxFormat() == clusterv1.MaxFormat })
		finalize := &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: clusterv1.SecondFormat}}}
		cl.do(finalize)
		wait.For(t, "the format", func() bool { return status.Code(ask(nameless)) == codes.Unavailable })
		if err := ask(nodev1.NamedClient(channel, names, true)); err != nil {
			t.Errorf("who is meant refuses: %v", err)
		}
		// A caller that knows no node yet must still be able to fetch the map.
		if _, err := nameless.RangeMap(t.Context(), &nodev1.RangeMapRequest{}); err != nil {
			t.Errorf("the first question of a router: %v", err)
		}
		if _, err := nameless.Hello(t.Context(), &nodev1.HelloRequest{}); err != nil {
			t.Errorf("a greeting: %v", err)
		}
	})
}

// Programs that embed a node need not use Node.ServerOptions. Callers must still be able to
// verify the identity of such a node, even in a cluster with the newest data format.
func TestNodesAreServedWithoutOptions(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a")
		node := cl.node("a")
		cl.ready(node)
		channel, names := cl.serveNode(node), nodev1.Names{ClusterID: node.ClusterID(), NodeID: node.ID()}
		ask := func(names nodev1.Names) error {
			_, err := nodev1.NamedClient(channel, names, true).GroupMembership(t.Context(), &nodev1.GroupMembershipRequest{GroupId: clusterv1.DirectoryGroup})
			return err
		}
		if err := ask(names); err != nil {
			t.Errorf("who is meant: %v", err)
		}
		names.NodeID = uuid.New().String()
		if err := ask(names); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), node.ID()) {
			t.Errorf("another node: %v", err)
		}
	})
}
