package clusterv1

// FoundersOrReplicas returns the members that the group began with. Groups of
// the first releases do not record them; until their replicas first change,
// those are the founders.
func (g *Group) FoundersOrReplicas() []*Replica {
	if len(g.GetFounders()) > 0 {
		return g.GetFounders()
	}
	return g.GetReplicas()
}
