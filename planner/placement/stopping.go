package placement

import (
	"fmt"
	"slices"
	"strings"
)

// StopObstacle returns the reason why a node should not stop yet, or "" if it may. A node should wait if stopping it would cost a
// group its quorum. Groups with one or two voters are ignored, because they lose their quorum however long the node waits. No
// node waits if all live nodes want to stop.
func StopObstacle(p Picture, c Config, id string) string {
	w := newWorld(p, c)
	if w == nil {
		return ""
	}
	unheard := func(n *node) bool { return n.report == nil && !n.gone() && !n.replaced }
	if p.Now.Sub(p.Since) <= c.AliveWithin && slices.ContainsFunc(w.nodes, unheard) {
		return "the directory group has a new leader, which has not heard from all nodes yet"
	}
	stays := func(n *node) bool { return n.alive && !n.report.GetStopping() && !n.report.GetWantsToStop() }
	if !slices.ContainsFunc(w.nodes, stays) {
		return ""
	}
	var groups []uint64
	var reasons []string
	for _, g := range w.groups {
		missing := w.missingWithout(g, id)
		if len(missing) > 0 {
			groups, reasons = append(groups, g.id), append(reasons, missing...)
		}
	}
	if len(groups) == 0 {
		return ""
	}
	slices.Sort(reasons)
	return fmt.Sprintf("%s would lose the quorum: %s", named(groups), strings.Join(slices.Compact(reasons), ", "))
}

// missingWithout checks whether the group needs the voter on the given node for its quorum. If so, it describes each of the group's
// other voters that is unavailable. Otherwise it returns nil.
func (w *world) missingWithout(g *group, id string) (missing []string) {
	voters := g.voters()
	if len(voters) < 3 || !slices.ContainsFunc(voters, func(r *replica) bool { return r.nodeID == id && r.runs() }) {
		return nil
	}
	running, ready := 1, 0
	for _, r := range voters {
		switch {
		case r.nodeID == id:
		case !r.runs():
			missing = append(missing, "node "+r.nodeID+" is down")
		case r.node.report.GetStopping():
			missing = append(missing, "node "+r.nodeID+" is stopping")
		case !r.answers() || g.leading() != nil && !g.caughtUp(r, w.c.GapMax):
			running, missing = running+1, append(missing, "node "+r.nodeID+" has not caught up")
		default:
			running, ready = running+1, ready+1
		}
	}
	if running < quorum(len(voters)) || ready >= quorum(len(voters)) {
		return nil
	}
	return missing
}
