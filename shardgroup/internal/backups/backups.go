// Package backups is a node's part in backups, restores and comparisons of replicas. It reads whole states while they serve:
// table by table for backups, and into digests for comparisons. Both rest while clients wait longer than usual.
package backups

import (
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/storage/kv"
)

// Options are what backups use.
type Options struct {
	Scans   *Scans
	Groups  groups.Groups
	Cluster *cluster.Cluster
	Disk    groups.Disk
	// Replicas that do not run can be saved, too, so backups need the host and the store themselves.
	Host   *raft.Host
	Engine *kv.Engine
}

// Backups serves the calls of the node API that save, compare and restore replicas.
type Backups struct{ options Options }

// New returns the backups of a node.
func New(options Options) *Backups { return &Backups{options} }
