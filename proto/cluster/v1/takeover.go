package clusterv1

// TakenOver reports whether the cluster has taken over the dead letters and placement rules in its bucket. Before the takeover, they
// belong to the metastore that the cluster is replacing, if there is one. A cluster with the first data format records no takeover,
// and always owns them.
func (c *Cluster) TakenOver() bool {
	return c.GetTakenOverAt() != 0 || !c.Supports(FeatureTakeOver)
}
