package clusterv1

// TakenOver tells whether the dead letters and the placement rules in the bucket are the
// cluster's. Until then they belong to the metastore that it is to replace, if there is
// one. Clusters of the first format have recorded nothing, and take what they find.
func (c *Cluster) TakenOver() bool {
	return c.GetTakenOverAt() != 0 || !c.Supports(FeatureTakeOver)
}
