package cluster

import (
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Outlived returns an error if a process may no longer run as the node that it claims to be: either the node was removed, or the
// process runs on a copy of the node's data directory. It is safe to pass a stale map, because removals and boot counts are never
// reverted once committed.
func Outlived(m *clusterv1.Map, came *clusterv1.Node) error {
	if m == nil {
		return nil
	}
	known := m.Node(came.GetNodeId())
	switch {
	case known.Gone():
		return fault.NodeRemoved(known)
	case came.GetBoots() < known.GetBoots():
		return fmt.Errorf("%w: node %s has started %d times, but this data directory records only %d: "+
			"the node has since run at %s, or the directory is an old copy; "+
			"stop this process, and if the node is not running elsewhere, start with an empty data directory",
			fault.ErrUnwanted, known.GetNodeId(), known.GetBoots(), came.GetBoots(), known.GetApiAddress())
	case came.GetBoots() == known.GetBoots() && moved(known, came):
		return fmt.Errorf("%w: start number %d of node %s is already registered at %s, but this process is at %s: "+
			"the data directory was copied; stop this process and start it with an empty data directory",
			fault.ErrUnwanted, known.GetBoots(), known.GetNodeId(), known.GetApiAddress(), came.GetApiAddress())
	}
	return nil
}

// moved reports whether a node's addresses differ from those in the directory. It returns false if either side has no Raft
// address.
func moved(known, came *clusterv1.Node) bool {
	return came.GetRaftAddress() != "" && known.GetRaftAddress() != "" && came.GetBoots() > 0 &&
		(known.GetRaftAddress() != came.GetRaftAddress() || known.GetApiAddress() != came.GetApiAddress())
}
