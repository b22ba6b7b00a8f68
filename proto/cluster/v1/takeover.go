package clusterv1

// TakenOver reports whether the cluster owns the dead letters and placement rules in its bucket. Until then they belong to the
// metastore that it is replacing, if any. Clusters of the first data format record no takeover, and always own them.
func (c *Cluster) TakenOver() bool {
	return c.GetTakenOverAt() != 0 || !c.Supports(FeatureTakeOver)
}
