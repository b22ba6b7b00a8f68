package clusterv1

// TakenOver reports whether the cluster has taken over the dead letters and placement rules in its bucket. Until the takeover, these
// objects belong to the metastore that the cluster is replacing, if there is one. The first data format does not record a takeover, so
// a cluster with that format always counts as having taken over.
func (c *Cluster) TakenOver() bool {
	return c.GetTakenOverAt() != 0 || !c.Supports(FeatureTakeOver)
}
