package membership

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
)

// whoAnswers fakes the process at an address. A nil value means that nothing listens there.
type whoAnswers struct {
	nodev1.NodeServiceClient
	hello *nodev1.HelloResponse
}

func (w whoAnswers) Hello(context.Context, *nodev1.HelloRequest, ...grpc.CallOption) (*nodev1.HelloResponse, error) {
	if w.hello == nil {
		return nil, status.Error(codes.Unavailable, "connection refused")
	}
	return w.hello, nil
}

// An address is reassigned only if the joining node responds there and the previous node does not.
func TestWhoIsAtAnAddress(t *testing.T) {
	node := func(id, api, raft string) *clusterv1.Node {
		return &clusterv1.Node{NodeId: id, ApiAddress: api, RaftAddress: raft, Boots: 7}
	}
	process := func(id, raft, process string) *nodev1.HelloResponse {
		return &nodev1.HelloResponse{Node: node(id, "", raft), ProcessId: process}
	}
	old := mapOf("c", 1, nil)
	old.Nodes = []*clusterv1.Node{node("old", "a:1", "a:2"), {NodeId: "lost", ApiAddress: "b:1", RaftAddress: "b:2", State: clusterv1.NodeState_NODE_STATE_LOST}}
	for name, test := range map[string]struct {
		came   *clusterv1.Node
		format uint32
		there  map[string]*nodev1.HelloResponse
		over   bool
		fault  string
	}{
		"it answers":     {node("new", "a:1", "a:2"), 2, map[string]*nodev1.HelloResponse{"a:1": process("new", "a:2", "p")}, true, ""},
		"nobody answers": {node("new", "a:1", "a:2"), 2, nil, false, "node new cannot be reached at a:1 to verify its address: connection refused"},
		"the other one answers": {node("new", "a:1", "a:2"), 2, map[string]*nodev1.HelloResponse{"a:1": process("old", "a:2", "q")}, false,
			"the address a:1 reaches node old instead of node new"},
		"a copy of it answers": {node("new", "a:1", "a:2"), 2, map[string]*nodev1.HelloResponse{"a:1": process("new", "a:2", "q")}, false,
			"reaches another process with the same node id new"},
		"both have a Raft address": {node("new", "c:1", "a:2"), 2,
			map[string]*nodev1.HelloResponse{"c:1": process("new", "a:2", "p"), "a:1": process("old", "a:2", "q")}, false, "see -raft.advertise-address"},
		"the other one has moved": {node("new", "c:1", "a:2"), 2,
			map[string]*nodev1.HelloResponse{"c:1": process("new", "a:2", "p"), "a:1": process("old", "d:2", "q")}, true, ""},
		"the other one is away":     {node("new", "c:1", "a:2"), 2, map[string]*nodev1.HelloResponse{"c:1": process("new", "a:2", "p")}, true, ""},
		"that of a lost node":       {node("new", "b:1", "b:2"), 2, nil, false, ""},
		"free":                      {node("new", "c:1", "c:2"), 2, nil, false, ""},
		"its own":                   {node("old", "a:1", "a:2"), 2, nil, false, ""},
		"free, in the first format": {node("new", "c:1", "c:2"), 1, nil, false, ""},
		"taken, in the first format": {node("new", "a:1", "a:2"), 1, map[string]*nodev1.HelloResponse{"a:1": process("new", "a:2", "p")}, false,
			"skerry replace old -force"},
	} {
		t.Run(name, func(t *testing.T) {
			n := nodeWith(t, t.Context(), func(address string) (nodev1.NodeServiceClient, error) {
				return whoAnswers{hello: test.there[address]}, nil
			})
			old.Cluster.ActiveVersion = test.format
			m, err := clusterv1.NewMap(old)
			if err != nil {
				t.Fatal(err)
			}
			change, err := n.registration(t.Context(), m, test.came, "p")
			if test.fault != "" {
				if err == nil || !strings.Contains(err.Error(), test.fault) {
					t.Errorf("%v, want %q", err, test.fault)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if registers := change.GetRegisterNode() != nil; registers != (test.format == 1) {
				t.Errorf("format %d is told %v", test.format, change)
			}
			over := change.GetAdmitNode().GetOver()
			if test.over != (len(over) == 1 && over[0].GetNodeId() == "old" && over[0].GetBoots() == 7) {
				t.Errorf("said to be over: %v", over)
			}
		})
	}
}

// An address that the directory has cleared is not relearned from other nodes. Only the node's next start restores it.
func TestAddressesAreForgotten(t *testing.T) {
	raft := map[string]string{}
	book := cluster.NewAddressBook(&clusterv1.Node{NodeId: "a", RaftAddress: "a:1"}, func(nodeID, address string) { raft[nodeID] = address })
	was := &clusterv1.Node{NodeId: "b", RaftAddress: "b:1", ApiAddress: "b:2", Boots: 3}
	forgotten := &clusterv1.Node{NodeId: "b", Boots: 3}
	where := func() string { return raft["b"] + " " + book.API("b") }
	for i, step := range []struct {
		tell func()
		want string
	}{
		{func() { book.Follow([]*clusterv1.Node{was}) }, "b:1 b:2"},
		{func() { book.Learn(forgotten) }, "b:1 b:2"},
		{func() { book.Follow([]*clusterv1.Node{forgotten}) }, " "},
		{func() { book.Learn(was) }, " "},
		{func() { book.Learn(&clusterv1.Node{NodeId: "b", RaftAddress: "c:1", ApiAddress: "c:2", Boots: 4}) }, "c:1 c:2"},
		{func() { book.Follow([]*clusterv1.Node{forgotten}) }, "c:1 c:2"},
	} {
		step.tell()
		if where() != step.want {
			t.Errorf("after step %d b is at %q, want %q", i, where(), step.want)
		}
	}
}
