package controller

import (
	"testing"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func TestGroupsStayForTheirStrays(t *testing.T) {
	for name, test := range map[string]struct {
		format  uint32
		report  *nodev1.GroupReplica
		removed bool
	}{
		"none":             {clusterv1.MaxFormat, &nodev1.GroupReplica{}, true},
		"some":             {clusterv1.MaxFormat, &nodev1.GroupReplica{Strays: true}, false},
		"report of a move": {clusterv1.MaxFormat, &nodev1.GroupReplica{Moves: []*raftlogv1.Move{{}}}, false},
		"report of ranges": {clusterv1.MaxFormat, &nodev1.GroupReplica{Ranges: []*clusterv1.Range{{}}}, false},
		"some in format 6": {clusterv1.SixthFormat, &nodev1.GroupReplica{Strays: true}, false},
		"older format":     {clusterv1.FifthFormat, &nodev1.GroupReplica{Strays: true}, true},
	} {
		test.report.GroupId, test.report.ReplicaId, test.report.LeaderReplicaId = 2, 1, 1
		picture := placement.Picture{
			Map:   &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ActiveVersion: test.format}},
			Nodes: map[string]placement.NodeView{"a": {Report: &nodev1.NodeReport{Replicas: []*nodev1.GroupReplica{test.report}}}},
		}
		if change := emptying(picture, nil, 2); (change.GetRemoveGroup() != nil) != test.removed {
			t.Errorf("%s: %v", name, change)
		}
	}
}
