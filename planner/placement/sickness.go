package placement

import "slices"

// This file finds the nodes that lack CPU time or lose packets. Such a node counts as slow only if most others are
// better off, because otherwise leaders would just be passed around.

// lossyFrom is the percentage of retransmitted packets from which a link between two nodes counts as lossy.
const lossyFrom = 10

// compareCPUs marks a node at its CPU limit as slow, if most voters of its data groups could take half of its load. Other
// nodes cannot take its leaders, however idle they are.
func (w *world) compareCPUs() {
	for _, n := range w.nodes {
		own := n.report.GetCpu()
		if own.GetThrottled() == 0 {
			continue
		}
		live, roomy := 0, 0
		for _, other := range w.peersOf(n) {
			cpu := other.report.GetCpu()
			live++
			roomy += yes(cpu.GetThrottled() == 0 && cpu.GetCores()-cpu.GetBusy() >= own.GetCores()/2)
		}
		n.throttled = 2*roomy > live
		n.slow = n.slow || n.throttled
	}
}

// peersOf returns the live nodes that vote in a node's data groups, itself included, once for each group. A node
// without such groups could be given any, so all live nodes are its peers.
func (w *world) peersOf(n *node) (peers []*node) {
	for _, g := range w.Map.GetGroups() {
		if g.GetGroupId() == DirectoryGroup || g.ReplicaOn(n.id) == nil {
			continue
		}
		for _, r := range g.Voters() {
			peers = append(peers, w.byID[r.GetNodeId()])
		}
	}
	if len(peers) == 0 {
		peers = slices.Clone(w.nodes)
	}
	return slices.DeleteFunc(peers, func(other *node) bool { return other == nil || !other.alive })
}

// compareLinks blames a node for lost packets if most of its links lose them, in either direction.
func (w *world) compareLinks() {
	for _, n := range w.nodes {
		links, lossy, sum := 0, 0, uint32(0)
		for _, other := range w.nodes {
			out, sends := n.report.GetRetransmitted()[other.report.GetNode().GetRaftAddress()]
			in, receives := other.report.GetRetransmitted()[n.report.GetNode().GetRaftAddress()]
			links += yes(other.alive && (sends || receives))
			if other.alive && max(out, in) >= lossyFrom {
				lossy++
				sum += max(out, in)
			}
		}
		if 2*lossy > links {
			n.loss = sum / uint32(lossy)
		}
	}
	if w.mostNodes(func(n *node) bool { return n.loss == 0 }) {
		for _, n := range w.nodes {
			n.slow = n.slow || n.loss > 0
		}
	}
}

// mostNodes reports whether more than half of the live nodes meet a condition.
func (w *world) mostNodes(meets func(*node) bool) bool {
	live, meeting := 0, 0
	for _, n := range w.nodes {
		live += yes(n.alive)
		meeting += yes(n.alive && meets(n))
	}
	return 2*meeting > live
}

// sick reports whether the node's clients would be better served by another node.
func (n *node) sick() bool {
	return n.slow && (n.throttled || n.loss > 0 || n.report.GetDisk().Starved())
}
