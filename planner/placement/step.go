package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// stepper moves each group one step towards its intended set of voters.
type stepper struct{ *world }

// step continues a change in progress, by reconciling the group's records in the map with its Raft membership.
func (w stepper) step(g *group) {
	if g.state == clusterv1.GroupState_GROUP_STATE_CREATING {
		if g.initialised {
			w.act(Action{Kind: ActivateGroup, Group: g.id}, "it is initialised")
		}
		// Change nothing until the initial members have formed the group.
		w.busy[g.id] = true
		return
	}
	if g.members == nil {
		w.busy[g.id] = true
		w.note("group %d: no node has reported the group's members", g.id)
		return
	}
	if w.correctRows(g) {
		return
	}
	if voters, alive := g.count(); alive < quorum(voters) {
		w.busy[g.id] = true
		if w.settled {
			w.note("group %d has lost its quorum: %d of %d voters alive; %s", g.id, alive, voters, g.missing())
		}
		return
	}
	_ = w.removeUnknownMembers(g) || w.finishLeaving(g) || w.advanceLearners(g)
}

// missing lists the nodes of the voters that do not respond.
func (g *group) missing() string {
	var out []string
	for _, r := range g.voters() {
		if !r.answers() {
			out = append(out, r.nodeID)
		}
	}
	return "missing: " + strings.Join(out, ", ")
}

// correctRows updates one replica record in the map to match the Raft membership. It reports whether it planned an action.
func (w stepper) correctRows(g *group) bool {
	for _, r := range g.rows {
		switch {
		case r.role == leavingRole && !r.member():
			w.act(Action{Kind: RemoveReplica, Group: g.id, Replica: r.id, Node: r.nodeID}, "the replica is no longer a member of the group")
		case r.role == learnerRole && r.voter:
			w.setRole(g, r, voterRole, "the replica is a voter in Raft")
		case r.removed && r.role == learnerRole, r.removed && r.role == voterRole && g.otherVoterRow(r):
			w.setRole(g, r, leavingRole, "the replica was removed from the group")
		case !r.member() && r.role == voterRole && r.trouble() != "" && g.otherVoterRow(r):
			w.setRole(g, r, leavingRole, "the replica is not a member of the group, and %s", r.trouble())
		case !r.voter && r.role == learnerRole && w.shouldGiveUp(r):
			w.setRole(g, r, leavingRole, "the replica has not caught up, and %s", w.giveUpReason(r))
		default:
			continue
		}
		return true
	}
	return false
}

// otherVoterRow reports whether the map has another VOTER besides r. The directory requires at least one per group.
func (g *group) otherVoterRow(r *replica) bool {
	return slices.ContainsFunc(g.rows, func(o *replica) bool { return o != r && o.role == voterRole })
}

func (w stepper) shouldGiveUp(r *replica) bool { return w.giveUpReason(r) != "" }

// giveUpReason returns the reason to give up on a learner, or "". A learner that cannot start is kept until it has a replacement.
// If it were removed first, the replacement would be placed on the same node again.
func (w stepper) giveUpReason(r *replica) string {
	switch {
	case r.node == nil || r.node.trouble() != "":
		return r.trouble()
	case !r.node.alive && r.node.silent >= w.c.LearnerSilence:
		return "node " + r.nodeID + " has been silent for " + rounded(r.node.silent).String()
	}
	return ""
}

// removeUnknownMembers removes Raft members that no longer have a record in the map.
func (w stepper) removeUnknownMembers(g *group) bool {
	for _, id := range slices.Sorted(maps.Keys(g.replicas)) {
		r := g.replicas[id]
		if r.role != 0 || !r.member() {
			continue
		}
		if id >= w.Map.GetCluster().GetNextReplicaId() {
			w.busy[g.id] = true
			w.note("group %d: replica %d is a member, but its id was never issued: ignored", g.id, id)
			return true
		}
		if w.expel(g, r, "the directory group no longer lists this replica") {
			return true
		}
	}
	return false
}

// finishLeaving removes LEAVING members.
func (w stepper) finishLeaving(g *group) bool {
	for _, r := range g.rows {
		if r.role == leavingRole && r.member() && w.expel(g, r, "it is LEAVING") {
			return true
		}
	}
	return false
}

// expel removes a Raft member, or first transfers leadership away from it. It returns false if the removal must wait.
func (w stepper) expel(g *group, r *replica, why string) bool {
	if !r.voter {
		w.raft(RaftRemove, g, r, "%s", why)
		return true
	}
	voters, _ := g.count()
	switch {
	case voters == 1:
		w.note("group %d: replica %d on node %s must be removed, but is the only voter", g.id, r.id, r.nodeID)
		return false
	case !g.quorumWithout(r):
		w.note("group %d: replica %d on node %s must be removed, but %d of %d voters are alive and the other voters would have no quorum; %s",
			g.id, r.id, r.nodeID, answering(g.voters(), nil), voters, g.missing())
		return false
	}
	if g.leader == r.id && r.alive() {
		to := w.successor(g, r)
		if to == nil {
			w.note("group %d: replica %d on node %s must be removed, but it is the leader and no other replica has caught up", g.id, r.id, r.nodeID)
			return false
		}
		w.transfer(g, to, "replica %d on node %s is the leader, but must be removed", r.id, r.nodeID)
		return true
	}
	w.raft(RaftRemove, g, r, "%s", why)
	return true
}

// advanceLearners adds new replicas to the Raft group as learners, and promotes them once they have caught up.
func (w stepper) advanceLearners(g *group) bool {
	ready := 0
	for _, r := range g.rows {
		ready += yes(r.role == learnerRole && r.learner && g.caughtUp(r, w.c.GapMax))
	}
	for _, r := range g.rows {
		if r.voter || r.role == leavingRole || r.removed || r.trouble() != "" || w.surplus(g) == r {
			continue
		}
		switch {
		case !r.node.alive:
			w.note("group %d: replica %d waits for node %s, which has been silent for %v", g.id, r.id, r.nodeID, rounded(r.node.silent))
		case !r.learner:
			w.raft(RaftAddLearner, g, r, "the replica needs to receive the Raft log")
			return true
		case !g.caughtUp(r, w.c.GapMax):
			w.note("group %d: replica %d on node %s is catching up: %s", g.id, r.id, r.nodeID, g.behind(r))
		case r.role == learnerRole && ready == 1 && w.awaitsPair(g):
			w.note("group %d: replica %d on node %s has caught up and waits for a second learner: an even number of voters adds no fault tolerance",
				g.id, r.id, r.nodeID)
		default:
			w.raft(RaftPromote, g, r, "the replica has caught up")
			return true
		}
	}
	return false
}

// awaitsPair reports whether a learner's promotion must wait for a second learner. Promoting two together takes the group from
// one odd number of voters to the next.
func (w stepper) awaitsPair(g *group) bool {
	voters, _ := g.count()
	if voters%2 == 0 || w.goal(g, false) < voters+2 {
		return false
	}
	return !slices.ContainsFunc(g.voters(), func(r *replica) bool { return r.role == leavingRole || r.trouble() != "" })
}

// behind explains why a replica has not caught up.
func (g *group) behind(r *replica) string {
	leader := g.leading()
	switch {
	case leader == nil:
		return "the group's leader is not known"
	case r.cutOff:
		return "it does not respond to its leader"
	case !r.alive():
		return "it has not started"
	}
	return fmt.Sprintf("%d log entries to go", leader.report.GetAppliedIndex()-min(r.report.GetAppliedIndex(), leader.report.GetAppliedIndex()))
}

// dismiss starts to remove a replica that has been replaced or is surplus. It returns false if no replica can be removed now.
func (w stepper) dismiss(g *group) bool {
	if slices.ContainsFunc(g.rows, func(r *replica) bool { return r.role == leavingRole }) {
		return false
	}
	voters, alive := g.count()
	now, kept, goal := slack(voters, alive), g.kept(), w.goal(g, true)
	voting := votersOf(kept)
	if w.dismissFailed(g) {
		return true
	}
	for _, r := range g.troubled() {
		after := g.slackWithout(r)
		switch {
		case r.report.GetFailure() != nil && !r.gone() && !g.majorityPassed(r): // keep it: its data may be the best copy left
		case !r.voter:
			// A learner that cannot start is removed once the group has enough voters.
			if voting >= goal {
				w.setRole(g, r, leavingRole, "%s", r.trouble())
				return true
			}
		case !g.otherVoterRow(r):
		case r.gone() && (voting >= goal || voters-1 >= goal && after >= now):
			return w.retire(g, r, after)
		case r.gone():
			if goal > w.goal(g, false) {
				w.note("group %d: replica %d must be removed because %s; %s", g.id, r.id, r.trouble(), w.noTarget(g))
			}
		// Remove the voter only if the group then survives more failures. A voter on a silent node may come back, so it stays
		// until its replacement has become a voter.
		case after > now:
			w.setRole(g, r, leavingRole, "%s", r.trouble())
			return true
		}
	}
	r := w.surplus(g)
	switch {
	case r == nil:
	case !r.voter && r.alive() && w.Unsteady: // keep the learner: an earlier controller may have added it for a load that this one has not measured yet
	case !r.voter:
		w.setRole(g, r, leavingRole, "the replica is not needed any more")
		g.decideMove(r)
		return true
	// A voter is removed only after its replacement has become a voter.
	case voting < len(kept) || !g.otherVoterRow(r):
	case g.slackWithout(r) >= min(now, slack(goal, goal)):
		w.setRole(g, r, leavingRole, "%d voters are enough, and removing this replica leaves the remaining replicas best distributed", goal)
		g.decideMove(r)
		return true
	}
	return false
}

// dismissFailed starts to remove a replica that has stopped permanently or is damaged, so that the group gets a new replica, on the
// same node if necessary. It does that only the first time that a replica of the group fails since the node has started. After a
// repeated failure it leaves the replica alone, because a bad disk or a faulty release would break the next replica too.
func (w stepper) dismissFailed(g *group) bool {
	for _, r := range g.rows {
		failure := r.report.GetFailure()
		if failure != nil && !failure.GetRepeated() && r.node != nil && r.node.alive && g.otherVoterRow(r) && g.majorityPassed(r) {
			w.setRole(g, r, leavingRole, "only this replica has failed: %s", failure.GetError())
			return true
		}
	}
	return false
}

// majorityPassed reports whether a majority of the voters is healthy and has applied the entry at which a replica failed. Until then,
// the other replicas may be about to fail at the same entry.
func (g *group) majorityPassed(failed *replica) bool {
	voters, whole := g.voters(), 0
	for _, r := range voters {
		whole += yes(r.alive() && r.report.GetFailure() == nil && r.report.GetAppliedIndex() >= failed.report.GetFailure().GetEntry())
	}
	return whole >= quorum(len(voters))
}

// decideMove subtracts a surplus replica from its node's counters, so that later groups in the same plan see the result.
func (g *group) decideMove(leaving *replica) {
	leaving.node.hold(g, -1)
	g.setArriving(nil)
}

func votersOf(rows []*replica) int {
	n := 0
	for _, r := range rows {
		n += yes(r.voter)
	}
	return n
}

// retire starts to remove a voter whose node is leaving the cluster.
func (w stepper) retire(g *group, r *replica, after int) bool {
	if after < 0 {
		w.note("group %d: replica %d must be removed because %s, but the other voters would have no quorum; %s", g.id, r.id, r.trouble(), g.missing())
		return false
	}
	if rest := len(g.voters()) - 1; rest < g.factor {
		w.note("group %d: %d of %d voters remain: there are not enough nodes for more", g.id, rest, g.factor)
	}
	w.setRole(g, r, leavingRole, "%s", r.trouble())
	return true
}

// troubled returns the replicas that must be replaced, with those that are not alive first. Among those, the
// replicas that a new node waits for come first, because it has taken their address.
func (g *group) troubled() []*replica {
	out := g.rowsWhere(func(r *replica) bool { return r.role != leavingRole && r.trouble() != "" })
	replaced := func(r *replica) int { return yes(r.node != nil && r.node.replaced) }
	slices.SortStableFunc(out, func(a, b *replica) int { return cmp.Or(yes(a.alive())-yes(b.alive()), replaced(b)-replaced(a)) })
	return out
}

// surplus returns the replica to remove if the group has more replicas than it should, and nil otherwise. The result may be a
// learner, which can then be removed without waiting for it to catch up.
func (w *world) surplus(g *group) *replica {
	kept, goal := g.kept(), w.goal(g, false)
	if len(kept) <= goal {
		return nil
	}
	if !w.movable(g) {
		if learners := slices.DeleteFunc(slices.Clone(kept), func(r *replica) bool { return r.voter }); len(learners) > 0 {
			return g.worst(learners)
		}
	}
	return g.worst(kept)
}

// movable reports whether balancing may move the group's replicas. In a two-node cluster, a group with a single voter must stay
// where it is. Halfway through a move the group would have two voters. The move would never finish, because the planner keeps two
// voters rather than one (see world.goal).
func (w *world) movable(g *group) bool { return w.most(g, false) != 2 || w.goal(g, false) == 2 }

// worst returns the replica that should be removed first. That is a damaged replica, or else the one whose removal gives the best
// balance. The spread over zones matters most, then the nodes' stream replicas, then their weights. The planner uses this
// function both to decide whether to start a move and to choose the replica to remove at its end.
func (g *group) worst(kept []*replica) *replica {
	in := zones(kept)
	// Avoid removing the directory's leader. The controller runs there, and a new controller would start no changes for a while.
	controls := func(r *replica) int { return yes(g.id == DirectoryGroup && r.id == g.leader) }
	return slices.MinFunc(kept, func(a, b *replica) int {
		streamsA, loadA := g.crowding(a)
		streamsB, loadB := g.crowding(b)
		return cmp.Or(
			yes(a.report.GetFailure() == nil)-yes(b.report.GetFailure() == nil),
			-compare(in[a.node.zone], in[b.node.zone]),
			yes(a.node.alive && !a.cutOff)-yes(b.node.alive && !b.cutOff),
			yes(a.node.noLeader() == "")-yes(b.node.noLeader() == ""),
			controls(a)-controls(b),
			-compare(streamsA, streamsB),
			-compare(loadA, loadB),
			yes(a.voter)-yes(b.voter),
			yes(a.id == g.leader)-yes(b.id == g.leader),
			-compare(a.id, b.id),
		)
	})
}

func yes(b bool) int {
	if b {
		return 1
	}
	return 0
}
