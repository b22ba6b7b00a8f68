package clusterv1_test

import (
	"fmt"
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestCapacityOf(t *testing.T) {
	for _, test := range []struct {
		// nodes has one character for each node: a letter that names the node's zone, or a dot for a node without a zone.
		nodes                string
		factor               int
		groups, streamGroups int
		smallZones           string
	}{
		{"", 3, 1, 1, ""},
		{".", 3, 4, 1, ""},
		{"abc", 3, 4, 1, ""},
		{"....", 3, 5, 1, ""},
		{".....", 3, 6, 1, ""},
		{".......", 3, 9, 2, ""},
		{"aabc", 3, 4, 1, ""},
		{"aabbc", 3, 4, 1, ""},
		{"aaabbcc", 3, 8, 2, ""},
		{"aaabbbccc", 3, 12, 3, ""},
		{"aaaaaaaaa", 3, 12, 3, ""},
		{"aaaaaaabc", 3, 4, 1, "bc"},
		{"aaaabbbcc", 3, 8, 2, "c"},
		{"aaaabb", 3, 8, 2, ""},
		{"aaaaab", 3, 4, 1, "b"},
		{"aaabbbcd.", 3, 12, 3, ""},
		{"aaaabbbccc", 5, 8, 2, ""},
		{"abc", 1, 12, 3, ""},
		{strings.Repeat("abc", 10), 3, 40, 10, ""},
	} {
		var nodes []*clusterv1.Node
		for _, zone := range test.nodes {
			nodes = append(nodes, &clusterv1.Node{Zone: strings.Trim(string(zone), ".")})
		}
		got := clusterv1.CapacityOf(nodes, test.factor)
		if got.Groups != test.groups || got.StreamGroups != test.streamGroups || strings.Join(got.SmallZones, "") != test.smallZones {
			t.Errorf("got %+v, want %+v", got, test)
		}
	}
}

func TestCapacityCountsNodesThatStay(t *testing.T) {
	for state, want := range map[clusterv1.NodeState]int{
		clusterv1.NodeState_NODE_STATE_UP: 2, clusterv1.NodeState_NODE_STATE_DRAINING: 2,
		clusterv1.NodeState_NODE_STATE_DECOMMISSIONING: 1, clusterv1.NodeState_NODE_STATE_LOST: 1, clusterv1.NodeState_NODE_STATE_REMOVED: 1,
	} {
		nodes := []*clusterv1.Node{{State: state}}
		for i := range 5 {
			nodes = append(nodes, &clusterv1.Node{NodeId: fmt.Sprint(i)})
		}
		if got := clusterv1.CapacityOf(nodes, 3).StreamGroups; got != want {
			t.Errorf("six nodes, one of them %v: got %d stream groups, want %d", state, got, want)
		}
	}
}
