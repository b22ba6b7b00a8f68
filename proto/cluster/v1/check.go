package clusterv1

import (
	"errors"
	"fmt"
	"slices"
)

// CheckDirectory checks the invariants of a map that the directory stores. The map must be valid (see NewMap), and range ids and
// replica ids must be unique. Each group must list its founders (the replicas that it was created with). It must also have a voter,
// only known roles, and at most one replica on each node. Every id in use must be below the next id to be assigned.
func CheckDirectory(source *RangeMap) error {
	if err := CheckRangeIDs(source); err != nil {
		return err
	}
	if err := checkPredecessors(source.GetCluster()); err != nil {
		return fmt.Errorf("range map: %w", err)
	}
	cluster, replicas := source.GetCluster(), map[uint64]bool{}
	for _, group := range source.GetGroups() {
		if err := checkGroup(group, replicas); err != nil {
			return fmt.Errorf("range map: group %d %w", group.GetGroupId(), err)
		}
		if id := group.GetGroupId(); id >= cluster.GetNextGroupId() {
			return fmt.Errorf("range map: group id %d is in use, but the next id to assign is only %d", id, cluster.GetNextGroupId())
		}
	}
	for id := range replicas {
		if id >= cluster.GetNextReplicaId() {
			return fmt.Errorf("range map: replica id %d is in use, but the next id to assign is only %d", id, cluster.GetNextReplicaId())
		}
	}
	for _, r := range source.GetRanges() {
		if id := r.GetRangeId(); id >= cluster.GetNextRangeId() {
			return fmt.Errorf("range map: range id %d is in use, but the next id to assign is only %d", id, cluster.GetNextRangeId())
		}
	}
	return nil
}

// CheckRangeIDs checks that a map is valid and that its range ids are unique. A router's map may fail this check while the router has
// learned only a part of a split, because several entries of its map can then have the same range id.
func CheckRangeIDs(source *RangeMap) error {
	if _, err := NewMap(source); err != nil {
		return err
	}
	seen := map[uint64]bool{}
	for _, r := range source.GetRanges() {
		if id := r.GetRangeId(); id == 0 || seen[id] {
			return fmt.Errorf("range map: range id %d is 0 or not unique", id)
		}
		seen[r.GetRangeId()] = true
	}
	return nil
}

func checkPredecessors(c *Cluster) error {
	ids := c.GetPredecessors()
	switch {
	case len(ids) == 0:
		return nil
	case !c.Supports(FeatureSuccession):
		return fmt.Errorf("a list of predecessor clusters needs data format %d, but the cluster has format %d", FeatureSuccession.Format(), c.FormatOrFirst())
	case len(ids) > MaxPredecessors:
		return fmt.Errorf("the cluster has %d predecessors, at most %d are allowed", len(ids), MaxPredecessors)
	case slices.Contains(ids, "") || slices.Contains(ids, c.GetClusterId()):
		return errors.New("a predecessor cluster has an empty id, or the same id as this cluster")
	}
	return nil
}

func checkGroup(group *Group, seen map[uint64]bool) error {
	if len(group.GetFounders()) == 0 {
		return fmt.Errorf("does not list the replicas that it was created with")
	}
	nodes := map[string]bool{}
	for _, replica := range group.GetReplicas() {
		id := replica.GetReplicaId()
		if id == 0 || seen[id] {
			return fmt.Errorf("has replica id %d, which is 0 or not unique", id)
		}
		seen[id] = true
		if nodes[replica.GetNodeId()] {
			return fmt.Errorf("has two replicas on node %q", replica.GetNodeId())
		}
		nodes[replica.GetNodeId()] = true
		switch replica.GetRole() {
		case ReplicaRole_REPLICA_ROLE_VOTER, ReplicaRole_REPLICA_ROLE_LEARNER, ReplicaRole_REPLICA_ROLE_LEAVING:
		default:
			return fmt.Errorf("has replica %d without a known role", id)
		}
	}
	if len(group.Voters()) == 0 {
		return fmt.Errorf("has no voter")
	}
	return nil
}
