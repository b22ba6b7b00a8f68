package clusterv1

// FoundersOrReplicas returns the replicas that the group was created with. Early releases did not record them; such a group's current
// replicas are its founders until its membership first changes.
func (g *Group) FoundersOrReplicas() []*Replica {
	if len(g.GetFounders()) > 0 {
		return g.GetFounders()
	}
	return g.GetReplicas()
}
