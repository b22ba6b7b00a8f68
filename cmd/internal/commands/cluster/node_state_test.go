package cluster

import (
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// After node a is drained, b leads the group, but b cannot reach c by Raft. So a is still needed for the quorum.
func TestDrainedNodeIsStillNeeded(t *testing.T) {
	group := &clusterv1.Group{GroupId: 2}
	state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{Map: &clusterv1.RangeMap{Groups: []*clusterv1.Group{group}}}}
	for i, node := range []string{"a", "b", "c"} {
		id := uint64(i + 1)
		group.Replicas = append(group.Replicas, &clusterv1.Replica{ReplicaId: id, NodeId: node, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER})
		report := &nodev1.NodeReport{Replicas: []*nodev1.GroupReplica{{GroupId: 2, ReplicaId: id, LeaderReplicaId: 2, Term: 3}}}
		state.Nodes = append(state.Nodes, &nodev1.NodeLiveness{NodeId: node, Alive: true, Report: report})
	}
	if reason := stillNeeded(state, "a"); reason != "" {
		t.Errorf("all voters answer: %s", reason)
	}
	state.Report("b", 2).SilentFollowers = map[uint64]int64{3: 0}
	if reason := stillNeeded(state, "a"); !strings.Contains(reason, "node c does not answer the leader of group 2") {
		t.Errorf("c is silent: %q", reason)
	}
	if reason := stillNeeded(state, "c"); reason != "" {
		t.Errorf("the silent node itself: %s", reason)
	}
}

func TestWarningOfZones(t *testing.T) {
	m := &clusterv1.RangeMap{}
	for _, id := range []string{"x1", "x2", "y1", "z1"} {
		m.Nodes = append(m.Nodes, &clusterv1.Node{NodeId: id, Zone: id[:1]})
	}
	for leaving, want := range map[string]bool{"x2": false, "z1": true} {
		var screen strings.Builder
		warnOfZones(cli.Streams{Err: &screen}, clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{Map: m}}, nil, leaving)
		if strings.Contains(screen.String(), `zone "x" has 2 of the 3 nodes`) != want {
			t.Errorf("without %s: %q", leaving, screen.String())
		}
	}
}
