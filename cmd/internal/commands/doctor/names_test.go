package doctor

import (
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestNodesHaveDistinctNamesAndCommandsKeepIDs(t *testing.T) {
	readable := findings.Readable(&clusterv1.RangeMap{Nodes: []*clusterv1.Node{
		{NodeId: "aaaaaaaa-1", ApiAddress: "alone:1"},
		{NodeId: "bbbbbbbb-1", ApiAddress: "shared:1"},
		{NodeId: "cccccccc-1", ApiAddress: "shared:2"},
		{NodeId: "dddddddd-1", ApiAddress: "alone:1", State: clusterv1.NodeState_NODE_STATE_LOST},
		{NodeId: "eeeeeeee-1", ApiAddress: "same:1"},
		{NodeId: "ffffffff-1", ApiAddress: "same:1"},
		{NodeId: "99999999-1"},
	}})
	for text, want := range map[string]string{
		"nodes aaaaaaaa-1, bbbbbbbb-1, cccccccc-1":      "nodes alone, shared:1, shared:2",
		"dddddddd-1, eeeeeeee-1, 99999999-1":            "alone:1 (dddddddd), same:1 (eeeeeeee), 99999999",
		"aaaaaaaa-1 at alone:1, zone a":                 "alone:1 (aaaaaaaa), zone a",
		"stop dddddddd-1: skerry replace dddddddd-1 -y": "stop alone:1 (dddddddd): skerry replace dddddddd -y",
	} {
		if got := readable(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
