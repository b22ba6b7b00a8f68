package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// stepper takes each group a step towards the voters that it is to have.
type stepper struct{ *world }

// step continues what was begun in a group: the map and the members are brought
// together again.
func (w stepper) step(g *group) {
	if g.state == clusterv1.GroupState_GROUP_STATE_CREATING {
		if g.initialised {
			w.act(Action{Kind: ActivateGroup, Group: g.id}, "it has its identity")
		}
		// Its founders must meet first.
		w.busy[g.id] = true
		return
	}
	if g.members == nil {
		w.busy[g.id] = true
		w.note("group %d: no node has told its members", g.id)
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
	_ = w.expelStrangers(g) || w.finishLeaving(g) || w.advanceLearners(g)
}

// missing names the voters that do not answer.
func (g *group) missing() string {
	var out []string
	for _, r := range g.voters() {
		if !r.answers() {
			out = append(out, r.nodeID)
		}
	}
	return "missing: " + strings.Join(out, ", ")
}

// correctRows takes over in the map what is certain about the members.
func (w stepper) correctRows(g *group) bool {
	for _, r := range g.rows {
		switch {
		case r.role == leavingRole && !r.member():
			w.act(Action{Kind: RemoveReplica, Group: g.id, Replica: r.id, Node: r.nodeID}, "it is no member any more")
		case r.role == learnerRole && r.voter:
			w.setRole(g, r, voterRole, "it votes")
		case r.removed && r.role == learnerRole, r.removed && r.role == voterRole && g.otherVoterRow(r):
			w.setRole(g, r, leavingRole, "it was removed from the group")
		case !r.member() && r.role == voterRole && r.trouble() != "" && g.otherVoterRow(r):
			w.setRole(g, r, leavingRole, "it is no member, and %s", r.trouble())
		case !r.voter && r.role == learnerRole && w.hopeless(r):
			w.setRole(g, r, leavingRole, "it has not caught up, and %s", w.hopelessness(r))
		default:
			continue
		}
		return true
	}
	return false
}

// otherVoterRow: the directory keeps one.
func (g *group) otherVoterRow(r *replica) bool {
	return slices.ContainsFunc(g.rows, func(o *replica) bool { return o != r && o.role == voterRole })
}

func (w stepper) hopeless(r *replica) bool { return w.hopelessness(r) != "" }

// hopelessness says why a learner is given up. One that cannot be started stays
// until there is another, or the choice would fall on its node again.
func (w stepper) hopelessness(r *replica) string {
	switch {
	case r.node == nil || r.node.trouble() != "":
		return r.trouble()
	case !r.node.alive && r.node.silent >= w.c.LearnerSilence:
		return "node " + r.nodeID + " is silent for " + rounded(r.node.silent).String()
	}
	return ""
}

// expelStrangers removes members that the map does not know any more.
func (w stepper) expelStrangers(g *group) bool {
	for _, id := range slices.Sorted(maps.Keys(g.replicas)) {
		r := g.replicas[id]
		if r.role != 0 || !r.member() {
			continue
		}
		if id >= w.Map.GetCluster().GetNextReplicaId() {
			w.busy[g.id] = true
			w.note("group %d: replica %d is a member, but its id was never given out: left alone", g.id, id)
			return true
		}
		if w.expel(g, r, "the directory does not know it any more") {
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

// expel removes a member, after it has handed over the lead; false if that must wait.
func (w stepper) expel(g *group, r *replica, why string) bool {
	if !r.voter {
		w.raft(RaftRemove, g, r, "%s", why)
		return true
	}
	voters, _ := g.count()
	switch {
	case voters == 1:
		w.note("group %d: replica %d on node %s must go, but is the only voter", g.id, r.id, r.nodeID)
		return false
	case !g.quorumWithout(r):
		w.note("group %d: replica %d on node %s must go, but %d of %d voters are alive and the rest would have no quorum; %s",
			g.id, r.id, r.nodeID, answering(g.voters(), nil), voters, g.missing())
		return false
	}
	if g.leader == r.id && r.alive() {
		to := w.heir(g, r)
		if to == nil {
			w.note("group %d: replica %d on node %s must go, but leads and nobody has caught up to take over", g.id, r.id, r.nodeID)
			return false
		}
		w.transfer(g, to, "replica %d on node %s leads and is to go", r.id, r.nodeID)
		return true
	}
	w.raft(RaftRemove, g, r, "%s", why)
	return true
}

// advanceLearners makes replicas members, and voters once they have caught up.
func (w stepper) advanceLearners(g *group) bool {
	ready := 0
	for _, r := range g.rows {
		if r.role == learnerRole && r.learner && g.caughtUp(r, w.c.GapMax) {
			ready++
		}
	}
	for _, r := range g.rows {
		if r.voter || r.role == leavingRole || r.removed || r.trouble() != "" || w.surplus(g) == r {
			continue
		}
		switch {
		case !r.node.alive:
			w.note("group %d: replica %d waits for node %s, which is silent for %v", g.id, r.id, r.nodeID, rounded(r.node.silent))
		case !r.learner:
			w.raft(RaftAddLearner, g, r, "it is to receive the log")
			return true
		case !g.caughtUp(r, w.c.GapMax):
			w.note("group %d: replica %d on node %s catches up: %s", g.id, r.id, r.nodeID, g.behind(r))
		case r.role == learnerRole && ready == 1 && w.awaitsPair(g):
			w.note("group %d: replica %d on node %s has caught up and waits for another one: an even number of voters survives no more failures",
				g.id, r.id, r.nodeID)
		default:
			w.raft(RaftPromote, g, r, "it has caught up")
			return true
		}
	}
	return false
}

// awaitsPair: a group that grows goes from one odd number of voters to the next.
func (w stepper) awaitsPair(g *group) bool {
	voters, _ := g.count()
	if voters%2 == 0 || w.goal(g, false) < voters+2 {
		return false
	}
	return !slices.ContainsFunc(g.voters(), func(r *replica) bool { return r.role == leavingRole || r.trouble() != "" })
}

// behind says what a replica lacks.
func (g *group) behind(r *replica) string {
	leader := g.leading()
	switch {
	case leader == nil:
		return "the group's leader is not known"
	case r.cutOff:
		return "it does not answer its leader"
	case !r.alive():
		return "it has not started"
	}
	return fmt.Sprintf("%d entries to go", leader.report.GetAppliedIndex()-min(r.report.GetAppliedIndex(), leader.report.GetAppliedIndex()))
}

// dismiss begins to remove a replica that is replaced or not wanted; false if there
// is none, or if it must wait.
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
		case r.report.GetFailure() != nil && !r.gone() && !g.outlives(r): // its data may be the best that is left
		case !r.voter:
			// One that cannot be started, and is not needed any more.
			if voting >= goal {
				w.setRole(g, r, leavingRole, "%s", r.trouble())
				return true
			}
		case !g.otherVoterRow(r):
		case r.gone() && (voting >= goal || voters-1 >= goal && after >= now):
			return w.retire(g, r, after)
		case r.gone():
			if goal > w.goal(g, false) {
				w.note("group %d: replica %d is to go since %s; %s", g.id, r.id, r.trouble(), w.noTarget(g))
			}
		// Silent ones may come back: only if somebody is there in their place.
		case after > now:
			w.setRole(g, r, leavingRole, "%s", r.trouble())
			return true
		}
	}
	r := w.surplus(g)
	switch {
	case r == nil:
	case !r.voter && r.alive() && w.Unsteady: // it may have been chosen by weights that this controller lacks so far
	case !r.voter:
		w.setRole(g, r, leavingRole, "it is not needed any more")
		g.decideMove(r)
		return true
	// A voter goes only when those that take its place vote.
	case voting < len(kept) || !g.otherVoterRow(r):
	case g.slackWithout(r) >= min(now, slack(goal, goal)):
		w.setRole(g, r, leavingRole, "%d voters are enough, and the others are spread best", goal)
		g.decideMove(r)
		return true
	}
	return false
}

// dismissFailed begins to remove a replica that has stopped for good or is damaged, so that the group gets a new one, if need be
// on the same node. It does so only once for a group and a process: a bad disk or release would fail the next replica, too.
func (w stepper) dismissFailed(g *group) bool {
	for _, r := range g.rows {
		failure := r.report.GetFailure()
		if failure != nil && !failure.GetRepeated() && r.node != nil && r.node.alive && g.otherVoterRow(r) && g.outlives(r) {
			w.setRole(g, r, leavingRole, "it has failed alone: %s", failure.GetError())
			return true
		}
	}
	return false
}

// outlives reports whether a majority of the voters is whole, and has applied the entry at which a replica has failed.
// Until then the others may be about to fail at the same entry.
func (g *group) outlives(failed *replica) bool {
	voters, whole := g.voters(), 0
	for _, r := range voters {
		whole += yes(r.alive() && r.report.GetFailure() == nil && r.report.GetAppliedIndex() >= failed.report.GetFailure().GetEntry())
	}
	return whole >= quorum(len(voters))
}

// decideMove counts a surplus replica as gone, so that the next group of the same plan decides on what remains.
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

// retire begins to remove a voter that an operator wants gone.
func (w stepper) retire(g *group, r *replica, after int) bool {
	if after < 0 {
		w.note("group %d: replica %d is to go since %s, but the rest would have no quorum; %s", g.id, r.id, r.trouble(), g.missing())
		return false
	}
	if rest := len(g.voters()) - 1; rest < g.factor {
		w.note("group %d: %d of %d voters remain: there are no nodes for more", g.id, rest, g.factor)
	}
	w.setRole(g, r, leavingRole, "%s", r.trouble())
	return true
}

// troubled are the rows that have to go, those first that do not answer.
func (g *group) troubled() []*replica {
	var out []*replica
	for _, r := range g.rows {
		if r.role != leavingRole && r.trouble() != "" {
			out = append(out, r)
		}
	}
	slices.SortStableFunc(out, func(a, b *replica) int { return compare(yes(a.alive()), yes(b.alive())) })
	return out
}

// surplus is the kept row to go if there are more than the goal; nil otherwise. A
// learner that is chosen is not worth waiting for.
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

// movable: a single voter that moves between the only two nodes would look like two
// voters to be kept, once both vote.
func (w *world) movable(g *group) bool { return w.most(g, false) != 2 || w.goal(g, false) == 2 }

// worst is a damaged replica, or else the one whose leaving leaves the best spread: over zones, then
// of stream replicas, then of weight. It decides about moves before they begin and when they end.
func (g *group) worst(kept []*replica) *replica {
	in := zones(kept)
	// Without its leader the directory needs a new controller, which begins nothing for a while.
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
