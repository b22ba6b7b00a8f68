package placement

import (
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ReadyObstacle returns the reason why a starting node should not report ready yet, or "" if it may. A rollout destroys
// the next machine once a new one is ready. So a node that may be a replacement waits until the groups have the voters
// that they had before, as far as the nodes allow (invariant ready-means-spare).
// A node that only restarts does not wait for a later failure.
func ReadyObstacle(p Picture, c Config, id string) string {
	w := newWorld(p, c)
	self := slices.IndexFunc(p.Map.GetNodes(), func(n *clusterv1.Node) bool { return n.GetNodeId() == id })
	if w == nil || self < 0 {
		return "the directory group's leader does not know this node yet"
	}
	row := p.Map.GetNodes()[self]
	joined := planner.Time(row.GetJoinedAt())
	if joined <= planner.Time(p.Map.GetCluster().GetCreatedAt()) {
		return ""
	}
	// A node that has just been killed still counts as alive, so the others must have reported since this one started.
	absent := func(other *node) bool {
		if row.GetBoots() > 1 {
			return !other.alive && other.silent >= p.Now.Sub(joined)
		}
		return !other.alive || other.report.GetStopping() || p.Nodes[other.id].LastHeard < p.Nodes[id].HeardSince
	}
	for _, g := range w.groups {
		at := slices.IndexFunc(g.rows, func(r *replica) bool { return r.nodeID != id && r.node != nil && absent(r.node) })
		if at >= 0 && !w.repairedAsFarAsPossible(g) {
			other := g.rows[at].node
			return fmt.Sprintf("node %s has a replica of group %d, but last reported %v ago; if it is gone for good, "+
				"wait for repair-after, or run: %s", other.id, g.id, other.silent.Round(time.Second), shell.Command("replace", other.id))
		}
		own := g.rowOn(id)
		if votersOf(g.rows) == 2 && w.goal(g, false) > 2 && (own == nil || own.role == learnerRole) {
			return fmt.Sprintf("group %d does not have its third voter yet; see: skerry operations", g.id)
		}
	}
	return ""
}

// repairedAsFarAsPossible reports whether a group can lose another voter, and only a further node could replace its
// dead ones. Waiting for that node would stop automation that adds one node at a time.
func (w *world) repairedAsFarAsPossible(g *group) bool {
	voters, alive := g.count()
	spare := slack(voters, alive)
	unfinished := func(r *replica) bool {
		if r.dead() {
			return r.role != voterRole || g.slackWithout(r) > spare
		}
		return !r.voter || !r.alive()
	}
	return spare > 0 && alive < voters && alive >= w.goal(g, true) && !slices.ContainsFunc(g.rows, unfinished)
}
