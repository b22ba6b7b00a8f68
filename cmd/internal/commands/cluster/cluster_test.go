package cluster

import (
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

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
		state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{Map: &clusterv1.RangeMap{Nodes: []*clusterv1.Node{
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
