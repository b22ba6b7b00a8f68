package cluster

import (
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

const foundingFile = "founding.pb"

// loadFounding returns the first map with which the node bootstrapped its cluster, or nil.
func loadFounding(dir string) (*clusterv1.RangeMap, error) { return loadMapFile(dir, foundingFile) }

// Found makes a waiting node part of a new cluster. It stores the map before it writes the cluster id to the identity file, so that a
// crash cannot leave a bootstrapping node without its first map.
func Found(dir string, id Identity, m *clusterv1.RangeMap) (Identity, error) {
	if err := CheckFounding(m, id.NodeID); err != nil {
		return id, fmt.Errorf("%w: %w", fault.ErrBadRequest, err)
	}
	id = id.raised(m.GetCluster().FormatOrFirst())
	if err := id.write(dir); err != nil {
		return id, err
	}
	if err := saveMapFile(dir, foundingFile, m); err != nil {
		return id, err
	}
	return id.Join(dir, m.GetCluster().GetClusterId(), len(m.GetNodes()))
}

// CheckFounding checks that a node can bootstrap a cluster with the given first map.
func CheckFounding(m *clusterv1.RangeMap, nodeID string) error {
	if err := clusterv1.CheckDirectory(m); err != nil {
		return err
	}
	if !isUUID(m.GetCluster().GetClusterId()) {
		return fmt.Errorf("the founding map's cluster id %q is not a UUID", m.GetCluster().GetClusterId())
	}
	found := false
	for _, node := range m.GetNodes() {
		if !isUUID(node.GetNodeId()) || node.GetRaftAddress() == "" {
			return fmt.Errorf("node %q in the founding map needs a UUID and a Raft address", node.GetNodeId())
		}
		found = found || node.GetNodeId() == nodeID
	}
	if !found {
		return fmt.Errorf("the founding map has no node %q: set NodeID to one of its nodes", nodeID)
	}
	// A node learns its assignments from the directory, so every initial node needs its own replica of it.
	directory := m.GetGroups()[0]
	if directory.GetGroupId() != clusterv1.DirectoryGroup || len(directory.GetReplicas()) != len(m.GetNodes()) {
		return errors.New("the founding map must give each node a replica of the directory group, the first group")
	}
	return nil
}
