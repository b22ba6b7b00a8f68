package raft

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Disk is the disk of the node's data directory.
type Disk interface {
	// Room returns what the disk has free, and what of it must stay free.
	Room() (free, kept uint64)
	// Synced is called with the duration of each sync of the log.
	Synced(took time.Duration)
}

// Cluster is what the node knows about its cluster.
type Cluster interface {
	// FirstMap returns the first map of the cluster, or nil unless this node helped to create the cluster.
	FirstMap() *clusterv1.RangeMap
	// Incomplete returns the groups that miss a member.
	Incomplete(context.Context) map[uint64]bool
	// EnterFormat is called before a replica applies the first command of a data format.
	EnterFormat(format uint32) error
	// Journaling reports whether the log may have a journal. It must not wait.
	Journaling() bool
}

// Listener is called when something happens to the node's replicas.
type Listener interface {
	// Starts returns what a replica that starts does while it leads its group.
	Starts(*Replica) func(ctx context.Context, epoch uint64)
	// Ended is called after a group's replica was stopped.
	Ended(groupID uint64)
	// Applied must not wait: it is called while entries are applied.
	Applied(groupID uint64)
	// Led is called with the replica that leads a group, 0 for none.
	Led(groupID, replicaID uint64)
	// Changed is called when the replicas that run are not those that should.
	Changed()
	// Quarantine is called with a block whose add has stopped a replica. It must not wait.
	Quarantine(block *metastorev1.BlockMeta, reason error)
	// Fail is called with the reason why the process must end.
	Fail(error)
}
