package cluster

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/commands/routertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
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
		if got, err := state.find(name); err != nil || got.GetNodeId() != want {
			t.Errorf("%q: got %s, %v; want %s", name, got.GetNodeId(), err, want)
		}
	}
	for name, want := range map[string]string{"cccc": "it matches 2 nodes: " + routertest.NodeC + " at n3:9095, " + routertest.NodeD,
		"n2:1": "no node matches", "z2": "no node matches"} {
		if _, err := state.find(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}

// The report with the highest term determines the leader, whatever the order of the reports.
func TestLeaderOfTheHighestTerm(t *testing.T) {
	state := State{routertest.NewCluster().State}
	for range 20 {
		rand.Shuffle(len(state.Nodes), func(i, j int) { state.Nodes[i], state.Nodes[j] = state.Nodes[j], state.Nodes[i] })
		if got, want := state.Leader(2), (leader{routertest.NodeA, 4, 5}); got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	// If the leading replica is no longer in the range map, the leader's node is taken from that replica's own report.
	state.group(2).Replicas = nil
	if got := state.Leader(2).Node; got != routertest.NodeA {
		t.Errorf("got %q, want %s", got, routertest.NodeA)
	}
	if got := state.Leader(99); got != (leader{}) {
		t.Errorf("group 99 is led by %v", got)
	}
}

func TestCommonFormat(t *testing.T) {
	for _, c := range []struct {
		spans [][2]uint32
		want  uint32
	}{
		{nil, 0},
		{[][2]uint32{{1, 3}}, 3},
		{[][2]uint32{{1, 3}, {2, 2}}, 2},
		{[][2]uint32{{1, 1}, {2, 3}}, 0},
	} {
		state := State{&nodev1.ClusterStateResponse{Map: &clusterv1.RangeMap{Nodes: []*clusterv1.Node{
			{State: clusterv1.NodeState_NODE_STATE_REMOVED, MinFormat: 9, MaxFormat: 9},
		}}}}
		for _, s := range c.spans {
			state.Map.Nodes = append(state.Map.Nodes, &clusterv1.Node{MinFormat: s[0], MaxFormat: s[1]})
		}
		if got := commonFormat(state); got != c.want {
			t.Errorf("%v: got %d, want %d", c.spans, got, c.want)
		}
	}
}

func TestPoints(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"point", shortPoint("5555000000000000"), "5555"},
		{"point", shortPoint("5555000000000001"), "5555~"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, c.got, c.want)
		}
	}
}
