package shardgroup_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"uuid"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
)

// All nodes are restarted after each of the calls that bootstrap a cluster. Repeating the same calls completes the bootstrap, and any
// bootstrapped node can supply the first map again.
func TestFoundingIsInterrupted(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		names := []string{"a", "b", "c"}
		alone := func(name string) func(*shardgroup.Options) {
			address := cl.newAddress()
			return func(o *shardgroup.Options) { o.Join, o.RaftAddress = nil, address }
		}
		settings := map[string]func(*shardgroup.Options){}
		layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: 2}
		for _, name := range names {
			settings[name] = alone(name)
			node, err := cl.open(name, settings[name])
			if err != nil {
				t.Fatal(err)
			}
			if err := node.Ready(); err == nil || !strings.Contains(err.Error(), "set -join to join an existing cluster, or create a cluster with skerry init") {
				t.Errorf("a waiting node says: %v", err)
			}
			if _, err := node.Service().RangeMap(t.Context(), &nodev1.RangeMapRequest{}); status.Code(err) != codes.FailedPrecondition ||
				!strings.Contains(err.Error(), "skerry init") {
				t.Errorf("a waiting node tells routers: %v", err)
			}
			layout.Nodes = append(layout.Nodes, cl.hello(node).GetNode())
		}
		m, err := shardgroup.NewFounding(layout)
		if err != nil {
			t.Fatal(err)
		}
		for founded := range names {
			for _, name := range names[:founded+1] {
				if err := foundNode(t, cl.node(name), m); err != nil {
					t.Fatalf("%s, which %d were founded before: %v", name, founded, err)
				}
			}
			for _, name := range names {
				cl.stop(name)
				cl.mustOpen(name, settings[name])
			}
			for i, name := range names {
				answer := cl.hello(cl.node(name))
				if waits := answer.GetPhase() == "waiting"; waits != (i > founded) || proto.Equal(answer.GetFounding(), m) == waits {
					t.Errorf("%s after %d: %s, founding %v", name, founded+1, answer.GetPhase(), answer.GetFounding().GetCluster())
				}
			}
		}
		for _, name := range names {
			cl.ready(cl.node(name))
		}
		blocks := cl.add(cl.node("a"), 0, 6)
		wantBlocks(t, cl.node("c"), rangeMapSoon(t, cl.node("c")), blocks)

		// A second bootstrap is refused, both by members and by a node that lost its data directory.
		layout.ClusterID = uuid.New().String()
		other, err := shardgroup.NewFounding(layout)
		if err != nil {
			t.Fatal(err)
		}
		if err := foundNode(t, cl.node("b"), other); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("a member was founded again: %v", err)
		}
		was := cl.node("c").ID()
		cl.stop("c")
		if err := os.RemoveAll(filepath.Join(cl.dir, "c")); err != nil {
			t.Fatal(err)
		}
		wiped, err := cl.open("c", settings["c"])
		if err != nil {
			t.Fatal(err)
		}
		_, err = wiped.Service().Found(t.Context(), &nodev1.FoundRequest{Map: m, NodeId: was})
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "its data directory has changed") {
			t.Errorf("a wiped node was founded under its old id: %v", err)
		}
		if err := foundNode(t, wiped, m); status.Code(err) != codes.InvalidArgument {
			t.Errorf("a node was founded by a map without it: %v", err)
		}
	})
}

// Once two of the three initial nodes have bootstrapped the cluster, the third may join it before receiving its own Found call. The
// bootstrap still completes.
func TestFounderJoinsFirst(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: 2}
		for _, name := range []string{"a", "b", "c"} {
			node, err := cl.open(name, nil)
			if err != nil {
				t.Fatal(err)
			}
			layout.Nodes = append(layout.Nodes, cl.hello(node).GetNode())
		}
		m, err := shardgroup.NewFounding(layout)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"a", "b"} {
			if err := foundNode(t, cl.node(name), m); err != nil {
				t.Fatal(err)
			}
		}
		cl.ready(cl.node("c"))
		if err := foundNode(t, cl.node("c"), m); err != nil {
			t.Errorf("founding goes on: %v", err)
		}
		if groups := cl.node("c").Groups(); len(groups) != 3 {
			t.Errorf("the node has groups %v", groups)
		}
	})
}

// All nodes change their addresses at the same time, and still find each other.
func TestAllAddressesChange(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		blocks := cl.add(cl.node("a"), 0, 6)
		for _, name := range []string{"a", "b", "c"} {
			cl.stop(name)
		}
		for _, name := range []string{"a", "b", "c"} {
			if _, err := cl.open(name, func(o *shardgroup.Options) {
				o.APIAddress, o.Join = name+"-elsewhere", []string{"a-elsewhere"}
			}); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"a", "b", "c"} {
			cl.ready(cl.node(name + "-elsewhere"))
		}
		m := rangeMapSoon(t, cl.node("c-elsewhere"))
		wantBlocks(t, cl.node("c-elsewhere"), m, blocks)
		for _, node := range m.Proto().GetNodes() {
			if !strings.HasSuffix(node.GetApiAddress(), "-elsewhere") || node.GetBoots() != 2 {
				t.Errorf("the directory has %v", node)
			}
		}
	})
}

// A node whose build does not support the cluster's data format cannot join.
func TestBuildsOutOfRangeAreRefused(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		a := cl.start("a", func(o *shardgroup.Options) { o.Found = true })
		join := func(minimum, maximum uint32) error {
			_, err := a.Service().Join(t.Context(), &nodev1.JoinRequest{Node: &clusterv1.Node{
				NodeId: uuid.New().String(), RaftAddress: cl.newAddress(), ApiAddress: "z", Boots: 1, MinFormat: minimum, MaxFormat: maximum,
			}})
			return err
		}
		if err := join(99, 100); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "run a release that supports the cluster's format") {
			t.Errorf("a build of the far future: %v", err)
		}
		if err := join(clusterv1.MinFormat, clusterv1.MaxFormat); err != nil {
			t.Errorf("a build of today: %v", err)
		}
		// The address belongs to another node, which may release it, so the error must be retryable.
		if err := join(clusterv1.MinFormat, clusterv1.MaxFormat); status.Code(err) != codes.Unavailable {
			t.Errorf("an address of another node: %v", err)
		}
	})
}
