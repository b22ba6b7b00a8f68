package placement

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// node is one node, judged.
type node struct {
	id     string
	state  clusterv1.NodeState
	zone   string
	report *nodev1.NodeReport
	// Since the last report, as far as this controller and the one before know.
	silent time.Duration
	// Heard of lately; silent for so long that it will not come back.
	alive, dead bool
	// An empty node has taken its address, so its data is gone.
	replaced bool
	// One of its replicas runs, but does not answer its leader.
	cutOff bool
	// Reports for long enough to be given leaders for balance.
	seasoned bool
	// Its disk is slow, and most are much quicker: it leads what no other can, and gets
	// replicas if there is no other place.
	slow bool
	// Replicas in the map that stay, what they weigh, and what they weigh that lead here.
	replicas, load, leads int
	// Of those replicas, the ones of groups with streams, and the ones of these that lead.
	streams, streamLeads int
	// The parts of load and streams that belong to replicas which are to take the place of another one.
	arrivingLoad, arrivingStreams int
}

func newNode(row *clusterv1.Node, p Picture, c Config, repairAfter time.Duration, replaced bool) *node {
	n := &node{id: row.GetNodeId(), state: row.StateOrUp(), zone: row.GetZone()}
	if n.zone == "" {
		// No zone has a name with this byte.
		n.zone = "\x00" + n.id
	}
	view, heard := p.Nodes[n.id]
	n.report = view.Report
	heard = heard && view.Report != nil
	n.silent = max(0, p.Now.Sub(max(view.LastHeard, p.Since)))
	n.alive = heard && p.Now.Sub(view.LastHeard) <= c.AliveWithin
	if !heard {
		n.silent += p.SilentBefore[n.id]
	}
	n.replaced = replaced && !n.alive
	n.dead = !n.alive && n.silent >= repairAfter || n.replaced && repairAfter != math.MaxInt64
	// The wait is for nodes that come and go. A node that has reported ever since it joined has not done that.
	fresh := row.GetJoinedAt() != 0 && view.HeardSince.Sub(planner.Time(row.GetJoinedAt())).Abs() <= 2*c.AliveWithin
	n.seasoned = n.alive && (view.HeardSince == 0 || fresh || p.Now.Sub(view.HeardSince) >= c.Seasoned)
	return n
}

// clockWrong nodes can serve, but must not decide what is deleted.
func (n *node) clockWrong() bool {
	return n.report.GetClock().GetVerdict() == nodev1.ClockReport_VERDICT_WRONG
}

// hold counts a replica of a group on the node, or with a count of -1 takes one away.
func (n *node) hold(g *group, count int) {
	n.replicas += count
	n.load += count * g.burden()
	n.streams += count * yes(g.streams)
}

// lead counts the leader of a group on the node, or with a count of -1 takes it away.
func (n *node) lead(g *group, count int) {
	n.leads += count * g.weight()
	n.streamLeads += count * yes(g.streams)
}

// eligible nodes may be given replicas.
func (n *node) eligible() bool { return n.unfit() == "" }

// welcomes tells whether the node is given replicas that have a place elsewhere.
func (n *node) welcomes() bool { return n.eligible() && !n.slow }

// unfit says why the node is given nothing; empty if it may be given something.
func (n *node) unfit() string {
	switch {
	case n.state != clusterv1.NodeState_NODE_STATE_UP:
		return "it is " + stateName(n.state)
	case !n.alive:
		return "it is silent"
	case n.report.GetStopping():
		return "it is stopping"
	case n.diskShort():
		return "its disk is short of space"
	case n.diskStalled():
		return "its disk stalls"
	case n.cutOff:
		return "it does not answer by Raft"
	}
	return ""
}

// gone nodes are to have no replicas: so an operator says.
func (n *node) gone() bool {
	return n.state != clusterv1.NodeState_NODE_STATE_UP && n.state != clusterv1.NodeState_NODE_STATE_DRAINING
}

// hopeful nodes may be eligible again soon.
func (n *node) hopeful() bool {
	return n.state == clusterv1.NodeState_NODE_STATE_DRAINING && !n.dead ||
		n.state == clusterv1.NodeState_NODE_STATE_UP && (n.report.GetStopping() && n.alive || !n.alive && !n.dead) ||
		n.state == clusterv1.NodeState_NODE_STATE_UP && n.cutOff && !n.diskShort() && !n.diskStalled()
}

// trouble says why replicas leave the node; empty if they stay.
func (n *node) trouble() string {
	switch {
	case n.gone():
		return fmt.Sprintf("node %s is %s", n.id, stateName(n.state))
	case n.dead && n.replaced:
		return fmt.Sprintf("an empty node has taken the place of node %s", n.id)
	case n.dead:
		return fmt.Sprintf("node %s is silent for %v", n.id, rounded(n.silent))
	}
	return ""
}

// noLeader says why the node must not lead; empty if it may.
func (n *node) noLeader() string {
	switch {
	case n.state != clusterv1.NodeState_NODE_STATE_UP:
		return fmt.Sprintf("node %s is %s", n.id, stateName(n.state))
	case n.report.GetStopping():
		return fmt.Sprintf("node %s is stopping", n.id)
	case n.diskShort():
		return fmt.Sprintf("the disk of node %s is short of space", n.id)
	case n.diskStalled():
		return fmt.Sprintf("the disk of node %s stalls", n.id)
	case n.slow:
		return fmt.Sprintf("the disk of node %s is slow", n.id)
	case n.clockWrong():
		return fmt.Sprintf("the clock of node %s is wrong", n.id)
	}
	return ""
}

func rounded(d time.Duration) time.Duration { return d.Round(time.Second) }

// settled tells whether everybody had time to report.
func settled(p Picture, c Config) bool { return p.Since == 0 || p.Now.Sub(p.Since) >= c.Settle }

// slowBy is how much longer syncs take on a slow disk than on most.
const slowBy = 4

// compareDisks finds the disks that are slow, and much slower than those of half of the
// living nodes: a write waits for the disks of a majority, so nothing is won by leading
// elsewhere if most are alike. Nodes of the first release do not tell how slow they are.
func (w *world) compareDisks() {
	var syncs []time.Duration
	for _, n := range w.nodes {
		if sync := n.sync(); n.alive && sync > 0 {
			syncs = append(syncs, sync)
		}
	}
	if len(syncs) > 0 {
		slices.Sort(syncs)
		w.usualSync = syncs[(len(syncs)-1)/2]
	}
	for _, n := range w.nodes {
		n.slow = n.diskHealth() == nodev1.DiskReport_HEALTH_SLOW && (n.sync() == 0 || n.sync() >= slowBy*w.usualSync)
	}
}

// sync is how long syncs take; 0 if that is not known.
func (n *node) sync() time.Duration { return time.Duration(n.report.GetDisk().GetSync()) }

func (n *node) diskHealth() nodev1.DiskReport_Health { return n.report.GetDisk().GetHealth() }

func (n *node) diskStalled() bool { return n.diskHealth() == nodev1.DiskReport_HEALTH_STALLED }

// diskLevel is worse than normal if new data must not go there.
func (n *node) diskLevel() nodev1.DiskReport_Level { return n.report.GetDisk().GetLevel() }

func (n *node) diskShort() bool {
	return n.diskLevel() == nodev1.DiskReport_LEVEL_LOW || n.diskLevel() == nodev1.DiskReport_LEVEL_FULL
}
