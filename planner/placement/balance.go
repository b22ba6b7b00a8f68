package placement

import (
	"cmp"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// balancer evens out what nodes have to do, when nothing is more urgent.
type balancer struct{ *world }

// balanceReplicas begins one move, if nothing else goes on in the cluster: first to
// spread a group better over zones, then to even out the nodes. Each move makes the
// sum over groups of squared replicas by zone smaller, or keeps it and makes that of
// squared weights by node smaller; so there is a last one.
func (w balancer) balanceReplicas() {
	if w.Unsteady || !w.calm() {
		return
	}
	var from *replica
	var of *group
	var to *node
	bestZones, bestLoad, least := 0, 0, math.MaxInt
	for _, n := range w.nodes {
		if n.welcomes() {
			least = min(least, n.load)
		}
	}
	// gains tells whether a move could be better than the best so far, by what it gains at most.
	gains := func(zones, load int) bool {
		zones = max(0, zones)
		return zones > bestZones || zones == bestZones && load > bestLoad
	}
	for _, g := range w.groups {
		if g.state == clusterv1.GroupState_GROUP_STATE_CREATING || g.moving || !w.movable(g) {
			continue
		}
		in, fullest, most := zones(g.rows), 0, 0
		for _, count := range in {
			fullest = max(fullest, count)
		}
		for _, r := range g.rows {
			most = max(most, r.node.load)
		}
		// Quickly past groups and nodes that cannot gain: nearly all, at rest.
		if !gains(fullest-w.emptiest(in)-1, w.eases(g, g.burden(), most, least)) {
			continue
		}
		for _, n := range w.nodes {
			if !gains(fullest-in[n.zone]-1, w.eases(g, g.burden(), most, n.load)) || !n.welcomes() || g.occupied(n.id) {
				continue
			}
			r := g.displaced(n)
			if r == nil {
				continue
			}
			better := in[r.node.zone] - in[n.zone] - 1
			if r.node.zone == n.zone {
				better = 0
			}
			even := w.eases(g, g.burden(), r.node.load, n.load)
			if better < 0 || better < bestZones || better == bestZones && even <= bestLoad {
				continue
			}
			of, from, to, bestZones, bestLoad = g, r, n, better, even
		}
	}
	switch {
	case of == nil:
	case bestZones > 0:
		w.addReplica(of, to, "to take the place of replica %d on node %s: the group is spread over more zones", from.id, from.nodeID)
	case len(w.Weights) > 0:
		w.addReplica(of, to, "to take the place of replica %d on node %s, whose replicas weigh %d by load and size, this one's %d", from.id, from.nodeID, from.node.load, to.load)
	default:
		w.addReplica(of, to, "to take the place of replica %d on node %s, which has %d replicas, this one %d", from.id, from.nodeID, from.node.load, to.load)
	}
}

// eases is half of what the sum of squares falls by if a weight goes from one node to another. Weights are
// measured, so a node must stay a tenth lighter than the other one was; and the directory's is too small to matter.
func (w *world) eases(g *group, weight, from, to int) int {
	by := from - to - weight
	if len(w.Weights) > 0 && (by <= from/10 || g.id == DirectoryGroup) {
		by = min(by, 0)
	}
	return weight * by
}

// emptiest is the least number of a group's replicas in a zone that is open for more.
func (w *world) emptiest(in map[string]int) int {
	least, open := math.MaxInt, 0
	for zone, count := range in {
		if w.open[zone] {
			least, open = min(least, count), open+1
		}
	}
	if open < len(w.open) {
		return 0
	}
	return least
}

// calm: everybody is there and has what is wanted. A group that has not begun is empty,
// and perhaps never begins, if its founders are lost: nobody waits for it. LOST nodes
// matter as far as other groups have replicas there.
func (w balancer) calm() bool {
	if w.adding > 0 || len(w.actions) > 0 {
		return false
	}
	for _, n := range w.nodes {
		lost := n.state == clusterv1.NodeState_NODE_STATE_REMOVED || n.state == clusterv1.NodeState_NODE_STATE_LOST
		if !lost && (n.state != clusterv1.NodeState_NODE_STATE_UP || !n.alive || n.report.GetStopping()) {
			return false
		}
	}
	for _, g := range w.groups {
		if g.state == clusterv1.GroupState_GROUP_STATE_CREATING {
			continue
		}
		if w.busy[g.id] || g.leading() == nil || len(g.replicas) < len(g.rows) {
			return false
		}
		for _, r := range g.rows {
			if r.role != voterRole || !r.voter || !r.alive() {
				return false
			}
		}
	}
	return true
}

// displaced is the replica that would go if the node were given one; nil if it would
// be that one.
func (g *group) displaced(n *node) *replica {
	added := &replica{id: ^uint64(0), node: n, nodeID: n.id, report: &nodev1.GroupReplica{}}
	n.load += g.burden()
	defer func() { n.load -= g.burden() }()
	if r := g.worst(append(g.kept(), added)); r != added {
		return r
	}
	return nil
}

// weight is what a leader costs its node. Those of streams carry every query and
// every new block.
func (g *group) weight() int { return 1 + yes(g.streams) + g.extra.Leader }

// burden is what a replica costs its node.
func (g *group) burden() int { return 1 + g.extra.Replica }

// heir is the best voter to take over the lead from another; nil if none has caught
// up on a node that may lead.
func (w *world) heir(g *group, from *replica) *replica {
	var heirs []*replica
	for _, r := range g.rows {
		if r != from && w.mayLead(g, r) {
			heirs = append(heirs, r)
		}
	}
	if len(heirs) == 0 {
		return nil
	}
	return slices.MinFunc(heirs, func(a, b *replica) int {
		return cmp.Or(compare(a.node.leads, b.node.leads), compare(a.id, b.id))
	})
}

func (w *world) mayLead(g *group, r *replica) bool {
	return r.role == voterRole && r.voter && r.alive() && r.node.noLeader() == "" && g.caughtUp(r, w.c.GapMax)
}

func (w *world) transfer(g *group, to *replica, format string, args ...any) {
	if from := g.replicas[g.leader]; from != nil && from.node != nil {
		from.node.leads -= g.weight()
	}
	to.node.leads += g.weight()
	w.act(Action{Kind: TransferLeader, Group: g.id, Replica: to.id, Node: to.nodeID}, format, args...)
}

// evacuate moves leaders off nodes that must not lead. The directory's goes last:
// the controller goes with it.
func (w balancer) evacuate() {
	moved := 0
	order := slices.Clone(w.groups)
	slices.SortStableFunc(order, func(a, b *group) int { return yes(a.id == DirectoryGroup) - yes(b.id == DirectoryGroup) })
	for _, g := range order {
		from := g.leading()
		if from == nil || w.transferred(g) || from.node.noLeader() == "" {
			continue
		}
		to := w.heir(g, from)
		switch {
		case to == nil:
			w.note("group %d is led by replica %d though %s: nobody else has caught up and may lead", g.id, from.id, from.node.noLeader())
		case moved == w.c.EvacuationsMax:
			w.note("group %d is led by replica %d though %s: waits, %d leaders move already", g.id, from.id, from.node.noLeader(), moved)
		default:
			w.transfer(g, to, "%s", from.node.noLeader())
			moved++
		}
	}
}

// stepped groups have an action in this plan.
func (w balancer) stepped(g *group) bool {
	return slices.ContainsFunc(w.actions, func(a Action) bool { return a.Group == g.id })
}

func (w balancer) transferred(g *group) bool {
	return slices.ContainsFunc(w.actions, func(a Action) bool { return a.Group == g.id && a.Kind == TransferLeader })
}

// balanceLeaders moves leaders between nodes that may lead. Each move makes the sum
// of squared loads smaller, by twice its gain: so there is a last one.
func (w balancer) balanceLeaders() {
	if w.settings.GetLeaderBalanceOff() || !w.settled || w.Unsteady {
		return
	}
	for range w.c.BalanceMax {
		var of *group
		var to *replica
		gain := 0
		for _, g := range w.groups {
			from := g.leading()
			// A move of the directory's leader ends this controller's work.
			if from == nil || g.id == DirectoryGroup || g.moving || g.state == clusterv1.GroupState_GROUP_STATE_CREATING ||
				w.stepped(g) || from.node.noLeader() != "" {
				continue
			}
			heir := w.seasonedHeir(g, from)
			if heir == nil {
				continue
			}
			if by := w.eases(g, g.weight(), from.node.leads, heir.node.leads); by > gain {
				of, to, gain = g, heir, by
			}
		}
		if of == nil {
			return
		}
		from := of.leading()
		why := "node %s leads %d, this one %d"
		if len(w.Weights) > 0 {
			why = "what node %s leads weighs %d by its adds, this one's %d"
		}
		w.transfer(of, to, why, from.nodeID, from.node.leads, to.node.leads)
	}
}

func (w balancer) seasonedHeir(g *group, from *replica) *replica {
	var chosen *replica
	for _, r := range g.rows {
		if r != from && w.mayLead(g, r) && r.node.seasoned && (chosen == nil || r.node.leads < chosen.node.leads) {
			chosen = r
		}
	}
	return chosen
}
