package placement

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Verdict is the result of checking an operator's request to change a node's state.
type Verdict struct {
	// Steps describes what will happen, in order.
	Steps []string
	// Obstacles lists the reasons why the change is unsafe. The request is rejected unless it is forced.
	Obstacles []string
	// Impossible lists the reasons why the change cannot be made, even with force.
	Impossible []string
}

// Check reports whether it is safe to change the state of distinct nodes at once, and what the consequences are. Only
// DECOMMISSIONING and UP take more than one node.
func Check(p Picture, c Config, ids []string, to clusterv1.NodeState) Verdict {
	v := &verdict{to: to}
	w := newWorld(p, c)
	if w == nil {
		v.impossible("there is no cluster map yet")
		return v.Verdict
	}
	var nodes []*node
	for _, id := range ids {
		n := w.byID[id]
		if n == nil {
			v.impossible("there is no node %s", id)
			return v.Verdict
		}
		v.transition(n)
		nodes = append(nodes, n)
	}
	if len(v.Impossible) > 0 || !slices.ContainsFunc(nodes, func(n *node) bool { return n.state != to }) {
		return v.Verdict
	}
	switch to {
	case clusterv1.NodeState_NODE_STATE_UP:
		v.step("%s can receive leaders and replicas again; leaders and replicas that were moved away do not return immediately",
			byNumber(nodes, "the node", "the nodes"))
	case clusterv1.NodeState_NODE_STATE_DRAINING:
		v.drain(w, nodes[0])
	default:
		v.retire(w, newWorld(withState(p, ids, to), c), nodes)
	}
	if len(v.Impossible) > 0 {
		v.Steps = nil
	}
	return v.Verdict
}

// byNumber chooses between the words for one node and those for several.
func byNumber(nodes []*node, one, several string) string {
	if len(nodes) == 1 {
		return one
	}
	return several
}

type verdict struct {
	Verdict
	to clusterv1.NodeState
}

func (v *verdict) step(format string, args ...any) {
	v.Steps = append(v.Steps, fmt.Sprintf(format, args...))
}

func (v *verdict) obstacle(format string, args ...any) {
	v.Obstacles = append(v.Obstacles, fmt.Sprintf(format, args...))
}

func (v *verdict) impossible(format string, args ...any) {
	v.Impossible = append(v.Impossible, fmt.Sprintf(format, args...))
}

// transition checks that the node may go from its current state to the requested one.
func (v *verdict) transition(n *node) {
	switch {
	case n.state == v.to:
		v.step("node %s is %s already", n.id, stateName(n.state))
	case n.state == clusterv1.NodeState_NODE_STATE_REMOVED:
		v.impossible("node %s is REMOVED, which is permanent: start a new node with an empty data directory", n.id)
	case v.to == clusterv1.NodeState_NODE_STATE_REMOVED:
		v.impossible("REMOVED is set automatically once a node has no replicas: decommission the node, or replace it if it is lost")
	case n.state == clusterv1.NodeState_NODE_STATE_LOST:
		v.impossible("node %s was given up as LOST: other nodes may have taken its place", n.id)
	case v.to == clusterv1.NodeState_NODE_STATE_UNSPECIFIED:
		v.impossible("no target state was specified")
	}
}

// withState returns a copy of the picture in which the nodes have the given state.
func withState(p Picture, ids []string, to clusterv1.NodeState) Picture {
	nodes := slices.Clone(p.Map.GetNodes())
	for i, row := range nodes {
		if slices.Contains(ids, row.GetNodeId()) {
			nodes[i] = &clusterv1.Node{NodeId: row.GetNodeId(), State: to, Zone: row.GetZone()}
		}
	}
	p.Map = &clusterv1.RangeMap{Cluster: p.Map.GetCluster(), Nodes: nodes, Groups: p.Map.GetGroups(), Ranges: p.Map.GetRanges()}
	return p
}

// drain checks that the node's leaders can move elsewhere, and that its groups keep a quorum while it is down.
func (v *verdict) drain(w *world, n *node) {
	leads := 0
	var single, stuck, unknown []uint64
	var reasons []string // distinct reasons why groups would lose their quorum
	without := map[string][]uint64{}
	for _, g := range w.groups {
		r := g.rowOn(n.id)
		if r == nil {
			continue
		}
		if voters, _ := g.count(); r.voter && voters == 1 {
			single = append(single, g.id)
			continue
		}
		if g.leading() == r {
			leads++
			if w.successor(g, r) == nil {
				stuck = append(stuck, g.id)
			}
		}
		if g.members == nil {
			unknown = append(unknown, g.id)
		} else if reason := missed(g, r); reason != "" {
			if without[reason] == nil {
				reasons = append(reasons, reason)
			}
			without[reason] = append(without[reason], g.id)
		}
	}
	if leads > 0 {
		v.step("%s handed over to other nodes", are(leads, "leader"))
	}
	v.step("the node keeps its replicas, is given no new ones, and may be stopped")
	if len(single) > 0 {
		v.step("%s no other voter, and will be unavailable while the node is stopped", have(single))
	}
	if len(stuck) > 0 {
		v.obstacle("%s no other voter that has caught up and may lead", have(stuck))
	}
	if len(unknown) > 0 {
		v.obstacle("%s: no node has reported the Raft membership, so it is unknown whether a quorum remains", named(unknown))
	}
	for _, reason := range reasons {
		v.obstacle("%s would lose the quorum of %s", named(without[reason]), reason)
	}
}

// missed explains why a group would lose its quorum without the voter r, or returns "" if it would not. Voters on other DRAINING
// nodes do not count, because those nodes may be stopped too.
func missed(g *group, r *replica) string {
	if !r.voter {
		return ""
	}
	voters, alive := g.voters(), 0
	var without []string
	for _, o := range voters {
		switch {
		case o == r:
		case o.silent:
			without = append(without, o.nodeID+" does not respond to Raft messages from the group's leader")
		case !o.alive():
			without = append(without, o.nodeID+" is not alive")
		case o.node.state == clusterv1.NodeState_NODE_STATE_DRAINING:
			without = append(without, o.nodeID+" is DRAINING, too")
		default:
			alive++
		}
	}
	if alive >= quorum(len(voters)) {
		return ""
	}
	if len(without) == 0 {
		without = []string{"the quorum needs every voter"}
	}
	return fmt.Sprintf("%d voters while the node is stopped: %s", len(voters), strings.Join(without, ", "))
}

// retire checks that the nodes' replicas can be placed on other nodes.
func (v *verdict) retire(w, after *world, nodes []*node) {
	lost := v.to == clusterv1.NodeState_NODE_STATE_LOST
	for _, n := range nodes {
		switch {
		case lost && n.alive:
			v.obstacle("the node is alive, and last reported %v ago: decommission it instead, so that it hands over its replicas",
				rounded(w.Now.Sub(w.Nodes[n.id].LastHeard)))
		case !lost && !n.alive && n.state != v.to:
			v.obstacle("%s has been silent for %v: if it does not come back, replace it", byNumber(nodes, "the node", "node "+n.id), rounded(n.silent))
		}
	}
	moves := 0
	fewer := map[[2]int][]uint64{}
	nowhere := map[string][]uint64{} // groups that have no target node, by reason
	for i, g := range w.groups {
		leaving := g.rowsWhere(func(r *replica) bool { return slices.Contains(nodes, r.node) })
		if len(leaving) == 0 {
			continue
		}
		moves += len(leaving)
		now := w.goal(g, true)
		if now > 2 && now%2 == 0 { // A group aims at an even number only beside a dead voter, and one less is as safe.
			now--
		}
		switch then := after.goal(after.groups[i], true); {
		case then == 0:
			why := after.noTarget(after.groups[i])[len(noTarget):]
			nowhere[why] = append(nowhere[why], g.id)
		case !v.changeable(g, leaving[0], lost) || then >= now:
		case !lost && g.id == DirectoryGroup && w.settings.GetDirectoryReplicas() == 0 && then >= max(3, Factor(w.settings, 0)):
			// Reducing the directory's voters is acceptable here, because its extra voters were added automatically and not by an operator.
			v.step("the directory group has %d voters instead of %d, until there are more nodes again", then, now)
		default:
			fewer[[2]int{now, then}] = append(fewer[[2]int{now, then}], g.id)
		}
	}
	for _, why := range slices.Sorted(maps.Keys(nowhere)) {
		v.impossible("%s no other node to move the replica to%s", have(nowhere[why]), why)
	}
	byVoters := func(a, b [2]int) int { return slices.Compare(a[:], b[:]) }
	for _, change := range slices.SortedFunc(maps.Keys(fewer), byVoters) {
		v.obstacle("%s too few other nodes available: %s instead of %d would remain, so %s", have(fewer[change]), count(change[1], "voter"), change[0],
			survive((change[1]-1)/2)+intended(fewer[change], change[1]))
	}
	switch {
	case moves == 0:
		v.step("%s no replicas", byNumber(nodes, "the node has", "the nodes have"))
	case lost:
		v.step("%s rebuilt on other nodes from the remaining copies", are(moves, "replica"))
	default:
		v.step("%s moved to other nodes, %d at a time", are(moves, "replica"), w.c.AddsMax)
	}
	v.step("then %s REMOVED, and can never rejoin", byNumber(nodes, "the node is", fmt.Sprintf("the %d nodes are", len(nodes))))
}

// intended returns advice for groups that would be left with only the given number of voters. The advice is to add a node, or to
// lower the configured number of replicas to match. The settings accept only odd numbers, so for an even number of voters the only
// advice is to add a node.
func intended(groups []uint64, voters int) string {
	const add = "; first add a replacement node"
	if voters < 3 || voters%2 == 0 {
		return add
	}
	var settings []string
	for _, id := range groups {
		setting := "replication-factor"
		if id == clusterv1.DirectoryGroup {
			setting = "directory-replicas"
		}
		setting = fmt.Sprintf("%s=%d", setting, voters)
		if !slices.Contains(settings, setting) {
			settings = append(settings, setting)
		}
	}
	return add + ", or, if you want fewer replicas: " + shell.Command("settings set", settings...)
}

// changeable reports whether a group has the quorum to change its membership. If not, it records an obstacle.
func (v *verdict) changeable(g *group, r *replica, lost bool) bool {
	if g.members == nil {
		v.obstacle("group %d: no node has reported the group's members yet, so nothing can be changed: try again in a few seconds", g.id)
		return false
	}
	voters, alive := len(g.voters()), answering(g.voters(), nil)
	if lost && r.answers() {
		alive--
	}
	switch {
	case lost && r.voter && voters == 1:
		v.obstacle("group %d has its only voter on this node: the group's data would be lost", g.id)
	case alive < quorum(voters):
		v.obstacle("group %d has no quorum without the node, so the group's replicas cannot be rebuilt: %d of %d voters alive", g.id, alive, voters)
	default:
		return true
	}
	return false
}
