package clusterstate

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestFindNode(t *testing.T) {
	state := State{routertest.NewCluster().State}
	state.Map.Nodes = append(state.Map.Nodes, &clusterv1.Node{NodeId: "aaaa", ApiAddress: "[::1]:9095"})
	for name, want := range map[string]string{
		routertest.NodeB: routertest.NodeB, "b": routertest.NodeB, "n2": routertest.NodeB, "n2:9095": routertest.NodeB, "n2:9099": routertest.NodeB,
		// A name that equals a whole node id selects that node, even if it is also a prefix of another id. A removed node does not
		// make a name ambiguous, but can still be found.
		"aaaa": "aaaa", "aaaaa": routertest.NodeA, "n1": routertest.NodeA, "dddd": routertest.NodeE, "::1": "aaaa",
	} {
		if got, err := state.Find(name); err != nil || got.GetNodeId() != want {
			t.Errorf("%q: got %s, %v; want %s", name, got.GetNodeId(), err, want)
		}
	}
	for name, want := range map[string]string{"cccc": "it matches 2 nodes: " + routertest.NodeC + " at n3:9095, " + routertest.NodeD,
		"n2:1": "no node matches", "z2": "no node matches"} {
		if _, err := state.Find(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}

// The report with the highest term determines the leader, whatever the order of the reports.
func TestLeaderOfTheHighestTerm(t *testing.T) {
	state := State{routertest.NewCluster().State}
	for range 20 {
		rand.Shuffle(len(state.Nodes), func(i, j int) { state.Nodes[i], state.Nodes[j] = state.Nodes[j], state.Nodes[i] })
		if got, want := state.Leader(2), (Leader{routertest.NodeA, 4, 5}); got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	// If the leading replica is no longer in the range map, the leader's node is taken from that replica's own report.
	state.Group(2).Replicas = nil
	if got := state.Leader(2).Node; got != routertest.NodeA {
		t.Errorf("got %q, want %s", got, routertest.NodeA)
	}
	if got := state.Leader(99); got != (Leader{}) {
		t.Errorf("group 99 is led by %v", got)
	}
}
