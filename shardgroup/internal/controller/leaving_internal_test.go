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

func TestGroupsStayWithoutACurrentReport(t *testing.T) {
	view := func(replica, leader, term, mapVersion uint64) placement.NodeView {
		replicas := []*nodev1.GroupReplica{{GroupId: 2, ReplicaId: replica, LeaderReplicaId: leader, Term: term}}
		return placement.NodeView{Report: &nodev1.NodeReport{MapVersion: mapVersion, Replicas: replicas}}
	}
	for name, nodes := range map[string]map[string]placement.NodeView{
		"current":        {"a": view(1, 1, 3, 7), "b": view(2, 1, 3, 6)},
		"no report":      {},
		"no leader":      {"a": view(1, 0, 0, 7)},
		"an older map":   {"a": view(1, 1, 3, 6)},
		"deposed leader": {"a": view(1, 1, 3, 7), "b": view(2, 3, 4, 7)},
	} {
		m := &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ActiveVersion: clusterv1.MaxFormat, MapVersion: 7}}
		if change := emptying(placement.Picture{Map: m, Nodes: nodes}, nil, 2); (change != nil) != (name == "current") {
			t.Errorf("%s: %v", name, change)
		}
	}
}
