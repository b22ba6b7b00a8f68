package local

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestStreamLeader(t *testing.T) {
	ranges := &clusterv1.RangeMap{}
	for group := range uint64(7) { // Groups 2 to 4 take the writes.
		r := &clusterv1.Range{GroupId: 2 + group, Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}
		if r.GroupId <= 4 {
			r.Keyspace = clusterv1.Keyspace_KEYSPACE_STREAM
		}
		ranges.Ranges = append(ranges.Ranges, r)
	}
	leads := func(address string, term uint64, groups ...uint64) *nodev1.NodeLiveness {
		report := &nodev1.NodeReport{Node: &clusterv1.Node{ApiAddress: address}}
		for _, group := range groups {
			replica := &nodev1.GroupReplica{GroupId: group, ReplicaId: 1, LeaderReplicaId: 1, Term: term}
			report.Replicas = append(report.Replicas, replica)
		}
		return &nodev1.NodeLiveness{Alive: address != "dead", Report: report}
	}
	check := func(name, want string, nodes ...*nodev1.NodeLiveness) {
		if got := streamLeader(&nodev1.ClusterStateResponse{Map: ranges, Nodes: nodes}); got != want {
			t.Errorf("%s: the choice is %q, want %q", name, got, want)
		}
	}
	check("other groups do not count", "b", leads("a", 1, 1, 2, 5, 6, 7, 8), leads("b", 1, 3, 4))
	check("a former leader's report", "b", leads("a", 1, 2, 3, 4), leads("b", 2, 2, 3, 4))
	check("a group without a leader", "", leads("a", 1, 2, 3), leads("b", 2, 2, 3))
	check("a dead leader", "", leads("a", 1, 2, 3), leads("dead", 1, 4))
	follower := leads("b", 2, 2)
	follower.Report.Replicas[0].LeaderReplicaId = 3
	check("only a follower reports the new term", "", leads("a", 1, 2, 3, 4), follower)
}
