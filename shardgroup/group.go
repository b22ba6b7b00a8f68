package shardgroup

import "github.com/skerrydb/skerry/shardgroup/internal/raft"

// Group is the node's replica of a Raft group.
type Group = raft.Replica

// DeploymentID returns the id that a cluster's Raft connections carry, so that two clusters cannot talk to each other by accident.
func DeploymentID(clusterID string) uint64 { return raft.DeploymentID(clusterID) }
