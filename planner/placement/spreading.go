package placement

import (
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Spreading describes the work that remains until replicas and leaders are as evenly spread as currently possible. The first
// result is empty when there is nothing to wait for. The second result names a problem that prevents further spreading, if there
// is one. `skerry rebalance start -wait` uses this function.
func Spreading(p Picture, c Config) (left, blocked string) {
	w := newWorld(p, c)
	if w == nil {
		return "", ""
	}
	blocked = w.balanceBlocker()
	changing, electing := 0, 0
	for _, g := range w.groups {
		if g.waitsForNodes() {
			continue
		}
		steady := g.state != clusterv1.GroupState_GROUP_STATE_CREATING && g.state != clusterv1.GroupState_GROUP_STATE_LEAVING
		changing += yes(!steady || slices.ContainsFunc(g.rows, func(r *replica) bool { return r.role != voterRole && !r.failed() }))
		electing += yes(g.leading() == nil || g.members == nil)
	}
	// Make a plan with all waiting times turned off, so that a step that is merely delayed still counts as remaining work.
	unsteady := p.Unsteady
	p.Unsteady, c.Settle, c.Seasoned = false, 0, 0
	actions, _ := Plan(p, c)
	switch {
	case changing > 0:
		left = fmt.Sprintf("the replicas of %s are changing", count(changing, "group"))
	case len(actions) > 0:
		left = "next: " + actions[0].String()
	case electing > 0 || blocked == "" && !(balancer{w}).calm():
		left = "waiting for all groups to report a leader and their voters"
	case unsteady && len(w.nodes) > 1:
		left = "measuring the load of the groups"
	}
	return left, blocked
}

// waitsForNodes reports whether the group is blocked by nodes that are down, or by replicas that cannot start. It uses the map,
// because only a leader reports the membership.
func (g *group) waitsForNodes() bool {
	voters, usable := 0, 0
	for _, r := range g.rows {
		up := r.node != nil && r.node.alive && !r.cutOff
		if r.role == learnerRole && !up {
			return true
		}
		voters += yes(r.role == voterRole)
		usable += yes(r.role == voterRole && up && !r.failed())
	}
	return usable < quorum(voters)
}

// balanceBlocker returns a persistent reason why no replica moves for balance, or "" if there is none.
func (w *world) balanceBlocker() string {
	for _, n := range w.nodes {
		lost := n.state == clusterv1.NodeState_NODE_STATE_REMOVED || n.state == clusterv1.NodeState_NODE_STATE_LOST
		if !lost && !n.eligible() {
			return fmt.Sprintf("node %s takes no replicas: %s", n.id, n.unfit())
		}
	}
	for _, g := range w.groups {
		for _, r := range g.rows {
			if r.trouble() != "" {
				return fmt.Sprintf("group %d: %s", g.id, r.trouble())
			}
		}
	}
	return ""
}
