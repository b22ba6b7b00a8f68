package raft

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Disk is the disk of the node's data directory.
type Disk interface {
	// Room returns the free bytes of the disk, and how many of them must stay free.
	Room() (free, kept uint64)
	// Synced is called with the duration of each sync of the log.
	Synced(took time.Duration)
}

// Cluster is what the node knows about its cluster.
type Cluster interface {
	// FirstMap returns the first map of the cluster, or nil unless this node helped to create the cluster.
	FirstMap() *clusterv1.RangeMap
	// Restoring reports whether the cluster has an unfinished restore or recovery.
	Restoring() bool
	// Incomplete returns the groups in which a member is unavailable.
	Incomplete(context.Context) map[uint64]bool
	// EnterFormat is called before a replica applies the first command of a data format.
	EnterFormat(format uint32) error
	// Journaling reports whether the data format allows the log to use its journal. It must not block.
	Journaling() bool
}

// Listener is called when something happens to the node's replicas.
type Listener interface {
	// Starts is called when a replica starts. It returns the function to run whenever that replica leads its group.
	Starts(*Replica) func(ctx context.Context, epoch uint64)
	// Ended is called after a group's replica was stopped.
	Ended(groupID uint64)
	// Applied is called from the apply path after a group's state has changed. It must not block.
	Applied(groupID uint64)
	// Led is called with the replica that leads a group, 0 for none.
	Led(groupID, replicaID uint64)
	// Changed is called when a replica has stopped unexpectedly, so that the running replicas no longer match the map.
	Changed()
	// Quarantine is called with a block if adding that block has stopped a replica. It must not block.
	Quarantine(block *metastorev1.BlockMeta, reason error)
	// Fail is called with the reason why the process must end.
	Fail(error)
}
