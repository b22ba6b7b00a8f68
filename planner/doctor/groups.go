package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (d *diagnosis) groups() {
	for _, g := range d.Groups {
		if d.groupStopped(g) {
			continue
		}
		for _, r := range g.Replicas {
			if !d.starting(g, r) {
				d.replica(g, r)
			}
		}
		leaderUnheard := (g.Leader == 0 && d.signs.led[g.ID] || g.Leader != 0 && g.MembersUnknown) && d.doubt(gap{group: g.ID})
		if !d.Settled || d.onlyUnheard(g) {
			continue
		}
		switch {
		case g.Alive < g.Quorum:
			if beyondQuorum(g) { // otherwise the disk-full finding covers it
				d.noQuorum(g)
			}
		case g.Creating, leaderUnheard:
		case g.Leader == 0: // without a leader the members are unknown too, so this case must come first
			d.findTogether(g.ID, critical, findingcode.NoLeader, fmt.Sprintf("%d of %d voters alive, but none leads", g.Alive, g.Voters),
				"the group accepts no blocks and serves no up-to-date queries", "see what happened before: skerry events -since 1h")
		case g.MembersUnknown:
			d.findTogether(g.ID, warning, findingcode.MembersUnknown, "no node reports the group's members",
				"replicas cannot be added, moved or removed", "skerry groups; look at the logs of the nodes")
		}
		if !g.Creating && !g.MembersUnknown && g.Alive >= g.Quorum {
			d.redundancy(g)
		}
	}
}

// onlyUnheard reports whether a group has a quorum with the voters whose reports do not arrive, although they run.
func (d *diagnosis) onlyUnheard(g placement.GroupHealth) bool {
	unheard := countFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Voter && d.unheard(r.Node) })
	return unheard > 0 && (d.signs.led[g.ID] || g.Alive+unheard >= g.Quorum)
}

func (d *diagnosis) unheard(node string) bool {
	return d.signs.running[node] && slices.ContainsFunc(d.Nodes, func(n placement.NodeHealth) bool { return n.ID == node && !n.Alive })
}

func (d *diagnosis) noQuorum(g placement.GroupHealth) {
	var missing []string
	for _, r := range g.Replicas {
		if r.Voter && !r.Alive {
			missing = append(missing, r.Node)
		}
	}
	subject := fmt.Sprintf("group %d", g.ID)
	consequence := cmp.Or(impact(d.picture.Map, g.ID),
		"the group accepts no blocks and serves no up-to-date queries, and its members cannot be changed")
	if g.ID == placement.DirectoryGroup {
		subject += " (the directory group)"
		consequence = "nodes, replicas and ranges stay as they are: nothing is repaired, moved or split"
	}
	remedy := "start the missing nodes again, with their data, or repair the network to them"
	if g.Creating {
		consequence = "the group cannot start"
		remedy += "; if they never come back, see the findings about these nodes"
		if g.Voters-d.lost(g) < g.Quorum {
			d.find(warning, findingcode.NeverBegins, subject, fmt.Sprintf("%d of %d initial members are lost, at least %d needed", d.lost(g), g.Voters, g.Quorum),
				"the group stays empty, but does not hold up other work", "nothing; to create a new group instead: skerry groups create")
			return
		}
	} else if slices.ContainsFunc(d.Nodes, func(n placement.NodeHealth) bool { return d.unheard(n.ID) }) {
		remedy = "other silent nodes run, so these may too: first " + openNodePort
	} else {
		remedy += "; if they are lost for good: " + d.recovery() + offerPartial(d.picture.Map, g.ID)
	}
	d.find(critical, findingcode.NoQuorum, subject,
		fmt.Sprintf("%d of %d voters alive, at least %d needed; missing: %s", g.Alive, g.Voters, g.Quorum, strings.Join(missing, ", ")),
		consequence, remedy)
}

// lost counts the voters on nodes that have permanently left the cluster.
func (d *diagnosis) lost(g placement.GroupHealth) int {
	return countFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Voter && d.row(r.Node).Gone() })
}

// redundancy reports groups that survive fewer failures than they should.
func (d *diagnosis) redundancy(g placement.GroupHealth) {
	nodes := countFunc(d.Nodes, func(n placement.NodeHealth) bool { return n.State == clusterv1.NodeState_NODE_STATE_UP })
	switch {
	case g.Alive < g.Voters && g.Alive+waitForSpace(g) >= g.Voters: // the disk-full finding covers it
	case slices.ContainsFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Voter && r.CutOff }):
		d.findTogether(g.ID, warning, findingcode.UnderReplicated, fmt.Sprintf("%d of %d voters respond to the leader", g.Alive, g.Voters), fails(g.Alive-g.Quorum),
			"see the findings about the nodes whose voters do not respond")
	case g.Alive < g.Voters:
		d.findTogether(g.ID, warning, findingcode.UnderReplicated, fmt.Sprintf("%d of %d voters alive", g.Alive, g.Voters), fails(g.Alive-g.Quorum),
			"skerry nodes: start the nodes that are missing, or replace them")
	case g.Voters < g.Goal:
		severity := warning
		if g.Alive > g.Quorum && slices.ContainsFunc(d.picture.Map.GetNodes(), d.isNew) { // New nodes have raised the goal.
			severity = info
		}
		d.findTogether(g.ID, severity, findingcode.UnderReplicated, fmt.Sprintf("%s, wanted %d", count(g.Voters, "voter"), g.Goal), fails(g.Alive-g.Quorum),
			"nothing: replicas are being added; to see what they are waiting for: skerry operations")
	case nodes == 1 && g.Voters == 1 && len(d.Nodes) > 1 && d.picture.Map.GetCluster().GetSettings().ReplicationFactorOrDefault() > 1:
		d.findTogether(g.ID, warning, findingcode.SingleReplica, "all other nodes have left the cluster",
			"the data has only one copy: if the disk with that copy fails, the data is lost",
			"add two nodes; or, if one copy is intended: "+shell.Command("settings set", "replication-factor=1"))
	case nodes == 1 && g.Voters == 1:
		d.findTogether(g.ID, info, findingcode.SingleReplica, "the cluster has one node", "there is one copy of the index; "+fails(0),
			"add nodes: with three nodes, each group has three voters")
	case g.Voters == 1 && g.Factor == 1: // configured deliberately, but easily forgotten
		setting := "replication-factor"
		if g.ID == placement.DirectoryGroup {
			setting = "directory-replicas"
		}
		d.findTogether(g.ID, warning, findingcode.SingleReplica, fmt.Sprintf("the setting %s is 1, though there are %d nodes", setting, nodes),
			"the data has only one copy: if the disk with that copy fails, the data is lost", shell.Command("settings set", setting+"=default"))
	// A directory with three voters is normal in a three-node cluster, so it is not reported.
	case g.Voters < g.Factor && g.Voters%2 == 1 && (g.ID != placement.DirectoryGroup || g.Voters < 3):
		d.findTogether(g.ID, info, findingcode.FewNodes,
			fmt.Sprintf("%s instead of %d: there are not enough nodes", count(g.Voters, "voter"), g.Factor), fails(g.Alive-g.Quorum), "add nodes")
	}
	if g.Voters%2 == 0 && g.Alive == g.Voters && g.Voters >= g.Goal && !d.moving(g) {
		d.findTogether(g.ID, info, findingcode.EvenVoters, fmt.Sprintf("%d voters", g.Voters),
			fails(g.Alive-g.Quorum)+", which is no better than with one voter less", "add a node")
	}
	if g.Crowded && !d.moving(g) {
		d.findTogether(g.ID, warning, findingcode.ZoneSpread, "two voters are in one zone, though another zone has none",
			"the group may lose its quorum if one zone fails",
			"nothing: one of the two voters is moved once all nodes are UP and alive; for details: skerry operations")
	}
}

// isNew reports whether a node has joined so recently that it may still be receiving its first replicas.
func (d *diagnosis) isNew(n *clusterv1.Node) bool {
	return n.GetJoinedAt() > d.picture.Map.GetCluster().GetCreatedAt() && d.since(n.GetJoinedAt()) < stuckAfter
}

// moving reports whether the group has a replica that is being added or removed.
func (d *diagnosis) moving(g placement.GroupHealth) bool {
	return slices.ContainsFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Role != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER })
}

func fails(n int) string {
	if n <= 0 {
		return "no voter failure can be tolerated"
	}
	return count(n, "voter failure") + " can be tolerated"
}

func countFunc[T any](all []T, counts func(T) bool) (n int) {
	for _, item := range all {
		n += one(counts(item))
	}
	return n
}

func one(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (d *diagnosis) replica(g placement.GroupHealth, r placement.ReplicaHealth) {
	subject := fmt.Sprintf("group %d, replica %d on node %s", g.ID, r.ID, r.Node)
	switch {
	case r.Report.GetFailure() != nil:
		d.replicaFailure(g, r, subject)
	case r.Report.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED:
		d.find(critical, findingcode.ReplicaFailed, subject, cmp.Or(r.Report.GetError(), "the replica cannot be started"),
			"the group runs without this replica; the replica is replaced if another node is available",
			"look at the node's log; if the node's data is corrupt, "+d.replacement(r.Node))
	case r.Alive && r.Report.GetError() != "":
		d.find(warning, findingcode.ReplicaUnread, subject, r.Report.GetError(), "the replica's contents are unknown", "look at the node's log")
	case r.Alive && r.Voter && g.Leader != 0 && !r.CaughtUp:
		d.find(warning, findingcode.ReplicaLagging, subject,
			fmt.Sprintf("the replica is %d log entries behind its leader; a lag of up to %d is normal", r.Behind, d.c.GapMax),
			"the replica cannot become the leader, and its queries are delayed", "look at the node's disk and network; the replica catches up by itself")
	}
}
