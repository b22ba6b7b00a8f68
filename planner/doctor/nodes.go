package doctor

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (d *diagnosis) nodes() {
	for _, n := range d.Nodes {
		if n.State == clusterv1.NodeState_NODE_STATE_REMOVED || n.State == clusterv1.NodeState_NODE_STATE_UNSPECIFIED {
			continue
		}
		d.silence(n)
		d.cutOff(n)
		d.disk(n)
		d.sickness(n)
		d.reads(n)
		d.forgotten(n)
	}
}

// sickness reports what the kernel counts about a node: throttled periods and retransmitted packets.
func (d *diagnosis) sickness(n placement.NodeHealth) {
	consequence := "its requests are slow; it keeps its leaders and clients, because most other nodes are no better off"
	if n.Sick {
		consequence = "its requests are slow, so its leaders and clients move to other nodes"
	}
	if cpu := n.Report.GetCpu(); n.Alive && cpu.GetThrottled() > 0 && !n.Report.GetDisk().Starved() {
		d.find(warning, findingcode.CPUStarved, "node "+n.ID,
			fmt.Sprintf("the node is at its CPU limit of %.3g cores, and was throttled in %d %% of the periods", cpu.GetCores(), cpu.GetThrottled()),
			consequence, "raise the node's CPU limit, or limit the heaviest tenant: skerry tenants -load")
	}
	if n.Alive && n.Loss > 0 {
		d.find(warning, findingcode.PacketLoss, "node "+n.ID, fmt.Sprintf("%d %% of the packets between this node and the others are lost", n.Loss),
			consequence, "check the network interface, link and MTU of the node's machine")
	}
}

// reads reports a node that is overloaded by queries, and names the tenant that causes most of the load.
func (d *diagnosis) reads(n placement.NodeHealth) {
	r := n.Report.GetReads()
	if !n.Alive || r.GetRefused() == 0 && r.GetMillicoresAll() < r.GetMillicoresMost()/2 || r.GetMillicores() == 0 {
		return
	}
	who := fmt.Sprintf("tenant %.64q", r.GetTenant())
	if r.GetTenant() == "" {
		who = "no tenant"
	}
	cause := fmt.Sprintf("reads use %.1f of %.1f CPU cores; the largest part, %.1f cores, goes to queries for %s of %s",
		processors(r.GetMillicoresAll()), processors(r.GetMillicoresMost()), processors(r.GetMillicores()), r.GetKind(), who)
	grow := "add nodes"
	if streams, _ := shares(d.picture.Map, d.groupsOn(n.ID)); streams > 0 {
		grow = "give the nodes more cores, because every query reads this node's streams, however many nodes there are"
	}
	if r.GetRefused() == 0 {
		d.find(info, findingcode.ReadsHeavy, "node "+n.ID, cause, "large queries are queued; small queries and AddBlock calls are not delayed",
			"look for dashboards that query long time ranges, or "+grow)
		return
	}
	d.find(warning, findingcode.ReadsRefused, "node "+n.ID, fmt.Sprintf("%d reads were refused in the last minute; %s", r.GetRefused(), cause),
		"large queries fail; small queries and AddBlock calls are not affected",
		"narrow the tenant's queries, raise limits.max-answers-bytes, or "+grow)
}

func processors(millicores uint32) float64 { return float64(millicores) / 1000 }

func (d *diagnosis) silence(n placement.NodeHealth) {
	if n.Alive || !d.Settled || n.State == clusterv1.NodeState_NODE_STATE_LOST || Joining(d.picture, d.c, d.row(n.ID)) {
		return
	}
	if d.signs.running[n.ID] {
		d.findings = append(d.findings, unreachableFinding(n.ID, "its reports have not reached the directory group's leader for "+span(n.Silent)))
		return
	}
	cause := "the node has not reported for " + span(n.Silent)
	if joined := d.since(d.row(n.ID).GetJoinedAt()); n.Report == nil && joined > 0 && joined < n.Silent {
		cause = fmt.Sprintf("the node has not reported since it joined %s ago", span(joined))
	} else if n.Report == nil {
		cause = fmt.Sprintf("the node has not reported since the directory group's leader took over %s ago", span(n.Silent))
	}
	if address := d.row(n.ID).GetApiAddress(); address != "" {
		cause += "; its address is " + address
	}
	after := d.picture.Map.GetCluster().GetSettings().RepairAfterOrDefault()
	consequence := "the node's replicas are rebuilt on other nodes, if there are enough nodes"
	stuck, obstacle := d.beyondRepair(n.ID)
	possible := len(d.groupsOn(n.ID)) > stuck
	switch {
	case n.Replicas == 0:
		consequence = "the node has no replicas: nothing is missing"
	case n.State == clusterv1.NodeState_NODE_STATE_DECOMMISSIONING:
	case after == math.MaxInt64:
		consequence = fmt.Sprintf("%s missing until the node is back: replicas are not rebuilt automatically, "+
			"because repair-after is set to never", count(n.Replicas, "replica"))
	case !possible:
		consequence = fmt.Sprintf("%s missing, and none can be rebuilt: %s", count(n.Replicas, "replica"), obstacle)
	default:
		if !n.Dead {
			consequence = fmt.Sprintf("%s missing; rebuilding on other nodes starts in %s", count(n.Replicas, "replica"), span(after-n.Silent))
		}
		if stuck > 0 {
			consequence += fmt.Sprintf("; %d cannot be rebuilt: %s", stuck, obstacle)
		}
	}
	d.find(warning, findingcode.NodeSilent, "node "+n.ID, cause, consequence, "start the node again; if it will never come back, "+d.replacement(n.ID))
}

// beyondRepair counts the replicas of a silent node that cannot be rebuilt, and returns the worst obstacle.
func (d *diagnosis) beyondRepair(node string) (replicas int, obstacle string) {
	for _, g := range d.Groups {
		holds := func(id string) bool {
			return slices.ContainsFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Node == id && (r.Voter || id == node) })
		}
		switch {
		case !holds(node):
		case g.Alive < g.Quorum:
			replicas, obstacle = replicas+1, "a group needs its quorum for that"
		case !slices.ContainsFunc(d.Nodes, func(n placement.NodeHealth) bool { return n.Eligible && !holds(n.ID) }):
			replicas, obstacle = replicas+1, cmp.Or(obstacle, "there is no spare node")
		}
	}
	return replicas, obstacle
}

// cutOff reports a node that runs and sends reports, but whose replicas do not respond to their leaders.
func (d *diagnosis) cutOff(n placement.NodeHealth) {
	if !n.CutOff || n.Report.GetDisk().GetHealth() == nodev1.DiskReport_HEALTH_STALLED { // the disk-stalled finding covers it
		return
	}
	var groups []uint64
	var longest time.Duration
	for _, g := range d.Groups {
		for _, r := range g.Replicas {
			if r.CutOff && r.Node == n.ID {
				groups, longest = append(groups, g.ID), max(longest, r.Silence)
			}
		}
	}
	cause := fmt.Sprintf("the node is running, but has not responded to Raft messages from the leaders of %s for %s", nodev1.GroupNames(groups), span(longest))
	if address := d.row(n.ID).GetRaftAddress(); address != "" {
		cause += "; its Raft address is " + address
	}
	d.find(warning, findingcode.RaftUnreachable, "node "+n.ID, cause,
		"the node's replicas count as missing, and are not replaced automatically; do not stop any other node",
		`look for "cannot be reached by Raft" in the logs of all nodes; check -raft.advertise-address, DNS, firewalls and certificates`)
}

// clocks reports each node whose clock is wrong. It also reports a cluster in which no majority of the nodes agrees on the time.
func (d *diagnosis) clocks() {
	split := false
	for _, n := range d.Nodes {
		clock := n.Report.GetClock()
		if !n.Alive || clock.GetVerdict() != nodev1.ClockReport_VERDICT_WRONG {
			split = split || n.Alive && clock.GetVerdict() == nodev1.ClockReport_VERDICT_SPLIT
			continue
		}
		word := "ahead of"
		if clock.GetAhead() < 0 {
			word = "behind"
		}
		d.find(warning, findingcode.ClockSkew, "node "+n.ID,
			fmt.Sprintf("the node's clock is %s %s the clocks of most nodes", span(time.Duration(clock.GetAhead()).Abs()), word),
			"the node leads only groups that no other node can lead, and deletes no data in those groups",
			"correct the node's clock: the node then recovers automatically")
	}
	if split {
		d.find(warning, findingcode.ClockSkew, "cluster", "the nodes' clocks disagree, and no majority agrees on the time",
			"nothing expires, and no objects are deleted", "set the clocks of all nodes")
	}
}

// forgotten reports a node that has been in a temporary state, such as DRAINING, for too long.
func (d *diagnosis) forgotten(n placement.NodeHealth) {
	row := d.row(n.ID)
	lasting := d.since(row.GetStateSince())
	if lasting < forgottenAfter {
		return
	}
	switch n.State {
	case clusterv1.NodeState_NODE_STATE_DRAINING:
		d.find(warning, findingcode.DrainForgotten, "node "+n.ID, fmt.Sprintf("the node has been DRAINING for %s%s", span(lasting), why(row)),
			"the node leads no groups and gets no new replicas: the other nodes carry its load, and replicas are not balanced", shell.Command("drain ? -off", n.ID))
	case clusterv1.NodeState_NODE_STATE_DECOMMISSIONING, clusterv1.NodeState_NODE_STATE_LOST:
		state := strings.TrimPrefix(n.State.String(), "NODE_STATE_")
		d.find(warning, findingcode.NodeLeaving, "node "+n.ID,
			fmt.Sprintf("the node has been %s for %s%s, with %s left", state, span(lasting), why(row), count(len(d.groupsOn(n.ID)), "replica")),
			"the node becomes REMOVED only after its last replica has moved", "to see what each group is waiting for: skerry operations")
	}
}

func why(row *clusterv1.Node) string {
	if row.GetStateReason() == "" {
		return ""
	}
	return fmt.Sprintf(" (%s)", row.GetStateReason())
}

// groupsOn returns the groups that have a replica on a node.
func (d *diagnosis) groupsOn(id string) (groups []uint64) {
	for _, g := range d.Groups {
		if slices.ContainsFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Node == id }) {
			groups = append(groups, g.ID)
		}
	}
	return groups
}
