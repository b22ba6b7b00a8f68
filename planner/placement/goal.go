package placement

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

func compare[T cmp.Ordered](a, b T) int { return cmp.Compare(a, b) }

// goal returns the number of voters that a group should have: its replication factor, or fewer if there are not enough nodes. If
// the parameter soon is true, nodes that may become eligible again count too.
//
// A group never grows to an even number of voters. For example, four voters survive no more failures than three, and with four it
// is more likely that some voter fails. But a shrinking group keeps two voters rather than one, because a second copy of the data
// is better than none. And a group with more voters than nodes, because some are dead, uses every node: four live voters of
// five survive a failure, and three do not.
func (w *world) goal(g *group, soon bool) int {
	most := w.most(g, soon)
	voters, _ := g.count()
	if most%2 == 1 || most == 0 || most == 2 && (votersOf(g.kept()) >= 2 || voters > 2) {
		return most
	}
	if voters > most && slices.ContainsFunc(g.voters(), (*replica).dead) {
		return most
	}
	return most - 1
}

// most returns how many replicas of the group the available nodes can hold. The result never exceeds the replication factor.
func (w *world) most(g *group, soon bool) int {
	usable := w.eligible
	if soon {
		usable += w.hopeful
	}
	var others []*node // ineligible nodes that keep their existing replicas
	for _, r := range g.kept() {
		if !r.node.eligible() && !(soon && r.node.hopeful()) && !slices.Contains(others, r.node) {
			others = append(others, r.node)
		}
	}
	return min(g.factor, usable+len(others))
}

// need describes a group that needs another replica, and why.
type need struct {
	g     *group
	class int
	why   string
}

// These are the priorities with which groups get another replica, most urgent first.
const (
	repair = iota
	retire
	grow
)

// resize starts to add missing voters and to remove surplus ones. It serves the most urgent groups first, within the cluster's
// limits on concurrent copies. It reports whether all groups have enough replicas.
func (w stepper) resize() (enough bool) {
	if !w.settled {
		w.note("the controller has just started, and will collect node reports for another %v before it changes anything",
			rounded(w.c.Settle-w.Now.Sub(w.Since)))
	}
	var needs []need
	for _, g := range w.groups {
		due := w.settled || w.informed && g.needsRepair()
		if due && !w.busy[g.id] && !w.dismiss(g) {
			if n, some := w.need(g); some {
				needs = append(needs, n)
			}
		}
	}
	slices.SortStableFunc(needs, func(a, b need) int {
		slackOf := func(n need) int { voters, alive := n.g.count(); return slack(voters, alive) }
		return cmp.Or(compare(a.class, b.class), compare(slackOf(a), slackOf(b)))
	})
	for _, n := range needs {
		w.add(n)
	}
	return w.settled && len(needs) == 0
}

// need reports whether a group needs another replica, and why.
func (w stepper) need(g *group) (need, bool) {
	n := need{g: g, class: grow, why: "the group has fewer voters than wanted"}
	for _, r := range g.rows {
		switch {
		case r.role == leavingRole || r.trouble() == "":
		case r.broken() && !r.gone():
			if n.class > repair {
				n.class, n.why = repair, r.trouble()
			}
		case n.class > retire:
			n.class, n.why = retire, r.trouble()
		}
	}
	add := w.goal(g, false) - len(g.kept())
	if add <= 0 && n.class == repair {
		w.note("group %d: %s; %s", g.id, n.why, w.noTarget(g))
	}
	return n, add > 0
}

// add adds one learner to a group, if the limits allow it and a node is available.
func (w stepper) add(n need) {
	adding, limit := w.adding, w.c.AddsMax
	if n.g.small {
		adding, limit = w.addingSmall, w.c.SmallAddsMax
	}
	if adding >= limit {
		w.note("group %d: %s; waiting, because %d replicas are already catching up", n.g.id, n.why, adding)
		return
	}
	to := w.target(n.g)
	if to == nil {
		w.note("group %d: %s; %s", n.g.id, n.why, w.noTarget(n.g))
		return
	}
	w.addReplica(n.g, to, "%s", n.why)
}

func (w *world) addReplica(g *group, to *node, format string, args ...any) {
	w.act(Action{Kind: AddReplica, Group: g.id, Node: to.id}, format, args...)
	w.countLearner(g)
	to.hold(g, 1)
}

// target returns the best node for a new replica of a group, or nil if there is none.
func (w *world) target(g *group) *node {
	order := func(a, b *node) int {
		return cmp.Or(yes(g.streams)*compare(a.streams, b.streams), compare(a.load, b.load))
	}
	return best(w.nodes, zones(g.kept()), order, func(n *node) bool { return n.eligible() && !g.occupied(n.id) })
}

// best chooses the node for a new replica among the allowed nodes. It prefers nodes in the zone with the fewest replicas, and then
// nodes whose disk is not slow. The given comparison function breaks the remaining ties.
func best(nodes []*node, zones map[string]int, order func(a, b *node) int, allowed func(*node) bool) *node {
	var chosen *node
	for _, n := range nodes {
		if !allowed(n) {
			continue
		}
		if chosen == nil || cmp.Or(compare(zones[n.zone], zones[chosen.zone]), yes(n.slow)-yes(chosen.slow), order(n, chosen), compare(n.id, chosen.id)) < 0 {
			chosen = n
		}
	}
	return chosen
}

// zones counts replicas by zone.
func zones(rows []*replica) map[string]int {
	out := map[string]int{}
	for _, r := range rows {
		if r.node != nil {
			out[r.node.zone]++
		}
	}
	return out
}

const noTarget = "no node can take another replica"

// unfitNamed limits how many ineligible nodes a message lists for one group.
const unfitNamed = 10

// noTarget explains why no node can take a replica of the group.
func (w *world) noTarget(g *group) string {
	out, named := noTarget, 0
	for _, n := range w.refusing {
		if g.occupied(n.id) {
			continue
		}
		if named == unfitNamed {
			return out + "; nor others"
		}
		out += fmt.Sprintf("; not %s: %s", n.id, n.unfit())
		named++
	}
	return out
}

// ChooseNodes picks the nodes for a new group. It returns the largest odd number of nodes that the replication factor and the
// cluster allow. Spreading replicas over zones takes priority over spreading them over nodes. It fails if no node can take a
// replica. To place several groups, add each group to the cluster map before choosing nodes for the next.
func ChooseNodes(p Picture, c Config) ([]string, error) {
	w := newWorld(p, c)
	if w == nil {
		return nil, errors.New("there is no cluster map yet")
	}
	nodes := w.nodesForGroup(false)
	if len(nodes) == 0 {
		return nil, fmt.Errorf("no node can take a replica%s", w.unfit())
	}
	return nodes, nil
}

// nodesForGroup chooses the nodes of a new group. It compares nodes by their number of replicas and not by their weight, because
// the new group will weigh as much as the others once it has received data.
func (w *world) nodesForGroup(streams bool) []string {
	want := min(Factor(w.settings, 0), w.eligible)
	if want%2 == 0 {
		want--
	}
	order := func(a, b *node) int {
		return cmp.Or(yes(streams)*compare(a.streams, b.streams), compare(a.replicas, b.replicas))
	}
	in := map[string]int{}
	var out []string
	for range want {
		n := best(w.nodes, in, order, func(n *node) bool { return n.eligible() && !slices.Contains(out, n.id) })
		in[n.zone]++
		out = append(out, n.id)
	}
	return out
}

// unfit lists why each node cannot take replicas. It skips nodes that are leaving or have left the cluster.
func (w *world) unfit() string {
	out := ""
	for _, n := range w.nodes {
		if !n.gone() {
			out += fmt.Sprintf("; not %s: %s", n.id, n.unfit())
		}
	}
	return out
}
