package clusterv1

import "slices"

// MaxPredecessors bounds the list of superseded clusters. The oldest are dropped.
const MaxPredecessors = 32

// Supersede records that this cluster, which is about to be created, replaces an old cluster and all predecessors of the old cluster.
// Nodes and routers of the replaced clusters stop when they contact the new cluster. Supersede returns false if the new cluster's data
// format is too old to record predecessors.
func (c *Cluster) Supersede(old *Cluster) bool {
	if !c.Supports(FeatureSuccession) {
		return false
	}
	all := append(slices.Clone(old.GetPredecessors()), old.GetClusterId())
	c.Predecessors = all[max(0, len(all)-MaxPredecessors):]
	return true
}

// Supersedes reports whether the cluster is a successor of the one with the given id.
func (c *Cluster) Supersedes(id string) bool {
	return id != "" && slices.Contains(c.GetPredecessors(), id)
}
