package placement

import (
	"fmt"
	"maps"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// group combines a Raft group's desired state, from the map, with its actual state, from the reports.
type group struct {
	id    uint64
	state clusterv1.GroupState
	// rows holds the replicas that have a record in the map, sorted by id.
	rows []*replica
	// replicas holds all replicas by id, including Raft members that have no record in the map.
	replicas map[uint64]*replica
	// members is the newest reported Raft membership, or nil if none was reported.
	members *nodev1.Membership
	// leader is the leader's replica id according to the report with the highest Raft term, or 0 if it is unknown.
	leader uint64
	// initialised is set once any replica reports that the group has been initialised.
	initialised bool
	// streams is set if the group owns streams (the segments of data shards), or if the current rebalance will give it some.
	streams bool
	// small is set if the group has so few blocks that copying it is quick.
	small bool
	// arriving is the group's newest replica if the group has more replicas than it should, and nil otherwise. That replica is
	// about to replace another one.
	arriving *replica
	// moving is set while a range moves into or out of the group.
	moving bool
	// extra is the group's additional weight, from its measured load and size.
	extra Weight
	// factor is the desired number of voters, given enough nodes.
	factor int
}

// replica combines what the map, the Raft membership and the node's report say about one replica.
type replica struct {
	id uint64
	// node is nil if nodeID is not in the map.
	node   *node
	nodeID string
	// role is unspecified if the replica has no record in the map.
	role           clusterv1.ReplicaRole
	voter, learner bool
	removed        bool
	// report is nil if the node has never reported this replica.
	report *nodev1.GroupReplica
	// silent is set if the replica runs, but has not responded to its leader recently. cutOff is set if that persists. See judgeContact.
	silent, cutOff bool
	silence        time.Duration
}

const (
	voterRole   = clusterv1.ReplicaRole_REPLICA_ROLE_VOTER
	learnerRole = clusterv1.ReplicaRole_REPLICA_ROLE_LEARNER
	leavingRole = clusterv1.ReplicaRole_REPLICA_ROLE_LEAVING
)

func (r *replica) member() bool { return r.voter || r.learner }

// alive reports whether the replica runs and is not cut off from its leader.
func (r *replica) alive() bool { return r.runs() && !r.cutOff }

// runs reports whether the replica is running on a live node. A replica that has not started must not count: in a new group it
// would look caught up, and be promoted although it cannot vote.
func (r *replica) runs() bool {
	return r.node != nil && r.node.alive && r.report.GetState() == nodev1.ReplicaState_REPLICA_STATE_RUNNING
}

func (r *replica) failed() bool {
	return r.node != nil && r.node.alive && r.report.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED
}

// gone reports whether the replica's node is unknown, or is leaving or has left the cluster.
func (r *replica) gone() bool { return r.node == nil || r.node.gone() }

// broken reports whether the replica will not recover by itself: its node is dead, or it has failed.
func (r *replica) broken() bool { return r.node != nil && r.node.dead || r.failed() }

// dead reports whether the replica's node is not expected back, although nobody has removed it from the cluster.
func (r *replica) dead() bool { return !r.gone() && r.node.dead }

// needsRepair reports whether the group has a replica that must be replaced, on a node that does not report.
func (g *group) needsRepair() bool {
	return slices.ContainsFunc(g.rows, func(r *replica) bool { return r.node != nil && !r.node.alive && r.trouble() != "" })
}

// trouble returns the reason why the replica must be replaced, or "" if it stays.
func (r *replica) trouble() string {
	switch {
	case r.node == nil:
		return fmt.Sprintf("node %s is unknown", r.nodeID)
	case r.node.trouble() != "":
		return r.node.trouble()
	case r.failed():
		return fmt.Sprintf("replica %d cannot be started on node %s", r.id, r.nodeID)
	}
	return ""
}

func newGroup(row *clusterv1.Group, nodes map[string]*node, reports map[uint64]*nodev1.GroupReplica, settings *clusterv1.Settings) *group {
	g := &group{id: row.GetGroupId(), state: row.GetState(), replicas: map[uint64]*replica{}, factor: Factor(settings, row.GetGroupId())}
	g.readReports(reports, nodes)
	for _, r := range row.GetReplicas() {
		at := g.replica(r.GetReplicaId(), r.GetNodeId(), nodes)
		at.role = r.GetRole()
		g.rows = append(g.rows, at)
	}
	slices.SortFunc(g.rows, func(a, b *replica) int { return compare(a.id, b.id) })
	for id, on := range g.members.GetVoters() {
		g.replica(id, on, nodes).voter = true
	}
	for id, on := range g.members.GetLearners() {
		g.replica(id, on, nodes).learner = true
	}
	for _, id := range g.members.GetRemoved() {
		if r := g.replicas[id]; r != nil {
			r.removed = true
		}
	}
	for id, r := range g.replicas {
		r.report = reports[id]
		g.initialised = g.initialised || r.report.GetInitialised()
	}
	return g
}

func (g *group) replica(id uint64, on string, nodes map[string]*node) *replica {
	if g.replicas[id] == nil {
		g.replicas[id] = &replica{id: id, nodeID: on, node: nodes[on]}
	}
	return g.replicas[id]
}

// readReports finds the newest membership and leader in the reports. A replica reports only a membership that it has applied, so
// even an old report from a follower shows a membership that was really committed.
func (g *group) readReports(reports map[uint64]*nodev1.GroupReplica, nodes map[string]*node) {
	term := uint64(0)
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		r := reports[id]
		if m := r.GetMembership(); len(m.GetVoters()) > 0 && (g.members == nil || m.GetConfigId() > g.members.GetConfigId()) {
			g.members = m
		}
		// A term has at most one leader, so the highest term decides.
		if r.GetLeaderReplicaId() != 0 && r.GetTerm() >= term {
			term, g.leader = r.GetTerm(), r.GetLeaderReplicaId()
		}
	}
}

// voters returns the voting members, sorted by id.
func (g *group) voters() []*replica {
	var out []*replica
	for _, id := range slices.Sorted(maps.Keys(g.members.GetVoters())) {
		out = append(out, g.replicas[id])
	}
	return out
}

// count returns the number of voters, and how many of them are alive.
func (g *group) count() (voters, alive int) {
	for id := range g.members.GetVoters() {
		voters++
		alive += yes(g.replicas[id].alive())
	}
	return voters, alive
}

func quorum(voters int) int { return voters/2 + 1 }

// slack returns how many more voters may fail before the quorum is lost. It is negative if there is no quorum.
func slack(voters, alive int) int { return alive - quorum(voters) }

// slackWithout returns how many voters could still fail after the voter r is removed.
func (g *group) slackWithout(r *replica) int {
	voters, alive := g.count()
	return slack(voters-1, alive-yes(r.alive()))
}

// leading returns the leader, if it is alive and reports itself as the leader. Otherwise it returns nil.
func (g *group) leading() *replica {
	r := g.replicas[g.leader]
	if r == nil || !r.alive() || r.report.GetLeaderReplicaId() != r.id {
		return nil
	}
	return r
}

// caughtUp reports whether a replica is at most gap log entries behind its leader. A replica that has applied nothing does not
// count, even if the log is short, because it may be unreachable.
func (g *group) caughtUp(r *replica, gap uint64) bool {
	leader := g.leading()
	if leader == nil || !r.alive() {
		return false
	}
	applied, goal := r.report.GetAppliedIndex(), leader.report.GetAppliedIndex()
	return applied+gap >= goal && (applied > 0 || goal == 0)
}

// kept returns the replicas that will stay: they are not LEAVING or failed, and their node is not dead or leaving the cluster.
func (g *group) kept() []*replica {
	return g.rowsWhere(func(r *replica) bool { return r.role != leavingRole && !r.gone() && !r.broken() })
}

// rowsWhere returns the wanted rows in a new slice.
func (g *group) rowsWhere(wanted func(*replica) bool) []*replica {
	return slices.DeleteFunc(slices.Clone(g.rows), func(r *replica) bool { return !wanted(r) })
}

// setArriving records r as the replica that will replace another one, and updates the nodes' counters. r may be nil.
func (g *group) setArriving(r *replica) {
	count := func(r *replica, count int) {
		if r != nil {
			r.node.arrivingLoad += count * g.replicaWeight()
			r.node.arrivingStreams += count * yes(g.streams)
		}
	}
	count(g.arriving, -1)
	count(r, 1)
	g.arriving = r
}

// crowding returns the number of stream group replicas and the total weight on a replica's node. The counts leave out replicas that
// other groups have just added for a move, until those groups have decided which replica to remove. If this group has no streams,
// the first result is 0.
func (g *group) crowding(r *replica) (streams, load int) {
	streams, load = r.node.streams-r.node.arrivingStreams, r.node.load-r.node.arrivingLoad
	if r == g.arriving {
		streams, load = streams+1, load+g.replicaWeight()
	}
	return streams * yes(g.streams), load
}

func (g *group) rowOn(id string) *replica {
	for _, r := range g.rows {
		if r.nodeID == id {
			return r
		}
	}
	return nil
}

// occupied reports whether a node has a replica of the group, either in the map or as a Raft member.
func (g *group) occupied(id string) bool {
	for _, r := range g.replicas {
		if r.nodeID == id && (r.role != 0 || r.member()) {
			return true
		}
	}
	return false
}
