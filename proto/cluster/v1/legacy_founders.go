package clusterv1

// FoundersOrReplicas returns the group's founders, which are the replicas that it was created with. Early releases did not record the
// founders. For a group from such a release it returns the current replicas, which equal the founders until the membership first
// changes.
func (g *Group) FoundersOrReplicas() []*Replica {
	if len(g.GetFounders()) > 0 {
		return g.GetFounders()
	}
	return g.GetReplicas()
}
