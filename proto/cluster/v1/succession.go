package clusterv1

import "slices"

// MaxPredecessors bounds the list of superseded clusters. The oldest are dropped.
const MaxPredecessors = 32

// Supersede makes a cluster that is about to be created the successor of an old one, and of all that the old one has
// superseded. Their nodes and routers stop when they meet it. It reports false if the cluster's data format cannot
// record that.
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
