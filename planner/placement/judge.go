package placement

import (
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Judgement is the planner's assessment of a cluster's health, for status output and diagnosis.
type Judgement struct {
	// Nodes and Groups are sorted by id.
	Nodes  []NodeHealth
	Groups []GroupHealth
	// Settled is set once all nodes have had time to report to the current controller, which runs on the directory's leader.
	Settled bool
	// UsualSync is the median disk sync time of the live nodes, or 0 if it is unknown.
	UsualSync time.Duration
}

// NodeHealth is the planner's assessment of a node.
type NodeHealth struct {
	ID    string
	State clusterv1.NodeState
	// Alive means that the node has reported recently. Dead means that it has been silent for so long that its replicas are
	// replaced.
	Alive, Dead bool
	// CutOff is set if one of the node's replicas runs, but has stopped responding to its leader.
	CutOff bool
	// Silent is the time since the node's last report, or since the controller started.
	Silent time.Duration
	// Eligible is set if the node can take new replicas.
	Eligible bool
	// MayLead is set if the node can also take leaders.
	MayLead bool
	// SlowDisk is set if the node's disk is much slower than most others, or if the node is sick.
	SlowDisk bool
	// Sick is set if the node lacks CPU time or loses packets, and most others do not.
	Sick bool
	// Loss is the percentage of packets that most of the node's links lose, or 0 if they lose few.
	Loss uint32
	// Replicas counts the node's replicas that are not leaving. Leaders is the total weight of the groups that the node leads.
	Replicas, Leaders int
	// Report is the node's last report, or nil.
	Report *nodev1.NodeReport
}

// GroupHealth is the planner's assessment of a group.
type GroupHealth struct {
	ID       uint64
	Creating bool
	// Factor is the configured number of voters. Goal is the number that the available nodes allow.
	Factor, Goal int
	// MembersUnknown is set if no report includes the Raft membership. Replicas then comes from the map alone.
	MembersUnknown bool
	// Voters is the number of voters, Alive counts the live ones, and Quorum is how many must be alive.
	Voters, Alive, Quorum int
	// Leader is the id of the replica that reports itself as the leader, or 0.
	Leader uint64
	// Replicas holds the replicas in the map and the Raft members, sorted by id.
	Replicas []ReplicaHealth
	// Crowded is set if the voters could be spread more evenly over zones.
	Crowded bool
}

// ReplicaHealth is the planner's assessment of a replica.
type ReplicaHealth struct {
	ID    uint64
	Node  string
	Role  clusterv1.ReplicaRole
	Voter bool
	// Alive means that the replica runs and is not cut off. CaughtUp means that its applied index is close to the leader's.
	Alive, CaughtUp bool
	// Silent is set if the replica runs, but has not responded to its leader recently; Silence says for how long. After a few
	// seconds of silence, CutOff is set too.
	Silent, CutOff bool
	Silence        time.Duration
	// Behind is the number of log entries by which the replica lags its leader.
	Behind uint64
	// Report is nil if the node has not reported this replica.
	Report *nodev1.GroupReplica
}

// Judge assesses the health of all nodes and groups, without planning any action.
func Judge(p Picture, c Config) Judgement {
	w := newWorld(p, c)
	if w == nil {
		return Judgement{}
	}
	j := Judgement{Settled: w.settled, UsualSync: w.usualSync}
	for _, n := range w.nodes {
		j.Nodes = append(j.Nodes, NodeHealth{
			ID: n.id, State: n.state, Alive: n.alive, Dead: n.dead, CutOff: n.cutOff, Silent: n.silent,
			Eligible: n.eligible(), MayLead: n.eligible() && n.noLeader() == "", SlowDisk: n.slow,
			Replicas: n.replicas, Leaders: n.leads, Report: n.report, Sick: n.sick(), Loss: n.loss,
		})
	}
	for _, g := range w.groups {
		j.Groups = append(j.Groups, w.judge(g))
	}
	return j
}

func (w *world) judge(g *group) GroupHealth {
	h := GroupHealth{
		ID: g.id, Creating: g.state == clusterv1.GroupState_GROUP_STATE_CREATING, Factor: g.factor, Goal: w.goal(g, false),
		MembersUnknown: g.members == nil,
	}
	leader := g.leading()
	if leader != nil {
		h.Leader = leader.id
	}
	for _, r := range g.replicas {
		behind := uint64(0)
		if at := leader; at != nil && r.alive() {
			behind = at.report.GetAppliedIndex() - min(at.report.GetAppliedIndex(), r.report.GetAppliedIndex())
		}
		votes := r.voter || g.members == nil && r.role == voterRole
		h.Replicas = append(h.Replicas, ReplicaHealth{
			ID: r.id, Node: r.nodeID, Role: r.role, Voter: votes, Alive: r.alive(),
			CaughtUp: g.caughtUp(r, w.c.GapMax), Behind: behind, Report: r.report, Silent: r.silent, CutOff: r.cutOff, Silence: r.silence,
		})
		h.Voters += yes(votes)
		h.Alive += yes(votes && r.alive())
	}
	slices.SortFunc(h.Replicas, func(a, b ReplicaHealth) int { return compare(a.ID, b.ID) })
	h.Quorum = quorum(h.Voters)
	h.Crowded = w.crowded(g)
	return h
}

// crowded reports whether a replica in the group's fullest zone could move to a zone with fewer of its replicas.
func (w *world) crowded(g *group) bool {
	kept := g.kept()
	if len(kept) == 0 {
		return false
	}
	in := zones(kept)
	fullest := in[g.worst(kept).node.zone]
	if len(w.open) == 0 || w.emptiest(in)+1 >= fullest {
		return false
	}
	return slices.ContainsFunc(w.nodes, func(n *node) bool { return n.acceptsMoves() && in[n.zone]+1 < fullest && !g.occupied(n.id) })
}
