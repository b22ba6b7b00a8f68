package routertest

import (
	"fmt"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Large returns the responses of a healthy cluster with 30 nodes and 40 groups. The nodes' ids start with 00000000 to 00000029.
func Large() (*adminv1.StatusResponse, *nodev1.ClusterStateResponse) {
	m := &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ClusterId: "c0ffee", MapVersion: 7}}
	status := &adminv1.StatusResponse{Version: "v1.2.3", Map: m}
	state := &nodev1.ClusterStateResponse{Map: m, LeaderNodeId: "00000000-1111"}
	for i := range 30 {
		id := fmt.Sprintf("%08d-1111", i)
		m.Nodes = append(m.Nodes, &clusterv1.Node{NodeId: id, State: clusterv1.NodeState_NODE_STATE_UP})
		status.Nodes = append(status.Nodes, &adminv1.NodeStatus{NodeId: id})
		state.Nodes = append(state.Nodes, &nodev1.NodeLiveness{NodeId: id, Alive: true})
	}
	for i := range uint64(120) {
		group, node := i/3+1, status.Nodes[i%30]
		if i%3 == 0 {
			m.Groups = append(m.Groups, &clusterv1.Group{GroupId: group})
		}
		m.Groups[i/3].Replicas = append(m.Groups[i/3].Replicas, &clusterv1.Replica{ReplicaId: i + 1, NodeId: node.NodeId})
		node.Replicas = append(node.Replicas, &nodev1.GroupReplica{GroupId: group, ReplicaId: i + 1, LeaderReplicaId: i/3*3 + 1})
	}
	return status, state
}

// SlowDisks makes the syncs of the first n nodes take 200 ms, 210 ms, and so on.
func SlowDisks(status *adminv1.StatusResponse, n int) {
	for i, node := range status.Nodes[:n] {
		node.Disk = &nodev1.DiskReport{Health: nodev1.DiskReport_HEALTH_SLOW, Sync: int64(200+10*i) * 1e6}
	}
}
