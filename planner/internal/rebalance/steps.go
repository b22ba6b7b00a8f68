package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Step is a change of the directory, which holds for the version of the map that it was decided on.
type Step struct {
	*raftlogv1.DirectoryChange
	RequestID []byte
}

// own tells whether an operation is of the rebalance that has not ended.
func (c Cluster) own(op *clusterv1.Operation) bool {
	return c.Rebalance.Open() && op.Rebalance() == c.Rebalance.GetId()
}

// Pace tells whether an operation pauses with its rebalance, and how many bytes it may copy in a second; 0 for any.
func (c Cluster) Pace(op *clusterv1.Operation) (paused bool, bytesPerSecond uint64) {
	if !copies(op) || op.Rebalance() == 0 {
		return false, 0
	}
	sharing := uint64(0)
	for _, other := range c.Operations {
		if c.own(other) && copies(other) && !other.GetPaused() {
			sharing++
		}
	}
	paused = !c.own(op) || c.Rebalance.GetState() == clusterv1.Rebalance_STATE_PAUSED
	return paused, cmp.Or(c.Rebalance.GetBytesPerSecond(), c.settings().RebalanceRateOrDefault()) / max(1, sharing)
}

func (c Cluster) step(r *clusterv1.Range, reason string, change *raftlogv1.DirectoryChange) *Step {
	change.ExpectedMapVersion, change.Reason = c.Map.GetCluster().GetMapVersion(), reason
	if r != nil {
		change.Actor = fmt.Sprintf("rebalance %d", c.Rebalance.GetId())
	}
	return &Step{change, clusterv1.RebalanceRequestID(cmp.Or(change.GetBeginRebalance().GetId(), c.Rebalance.GetId()), r.GetRangeId())}
}

func (c Cluster) steer(state clusterv1.Rebalance_State, reason string, moves ...*clusterv1.PlannedMove) *Step {
	return c.step(nil, reason, &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_SteerRebalance{
		SteerRebalance: &raftlogv1.SteerRebalance{Id: c.Rebalance.GetId(), State: state, Moves: moves},
	}})
}

// stage tells by the map how far a move is, and returns the range that moves, or is next; nil while none is free.
func (c Cluster) stage(move *clusterv1.PlannedMove) (stage nodev1.RebalanceStatus_Stage, next *clusterv1.Range) {
	stage = nodev1.RebalanceStatus_STAGE_DONE
	target, exists := c.Groups[move.GetToGroup()]
	for _, r := range slices.Backward(c.ranges(move.Span())) {
		switch op := c.operation(r); {
		case c.own(op) && op.GetKind() == clusterv1.Operation_KIND_MOVE:
			return nodev1.RebalanceStatus_STAGE_MOVING, r
		case r.GetGroupId() == move.GetToGroup():
		case r.GetGroupId() == move.GetFromGroup() && exists && !target.Leaving:
			if stage = nodev1.RebalanceStatus_STAGE_PLANNED; op == nil {
				next = r
			}
		case stage == nodev1.RebalanceStatus_STAGE_DONE:
			stage = nodev1.RebalanceStatus_STAGE_SKIPPED
		}
	}
	return stage, next
}

// obstacle says why a move cannot begin; empty if it can.
func (c Cluster) obstacle(move *clusterv1.PlannedMove) string {
	from, to := c.Groups[move.GetFromGroup()], c.Groups[move.GetToGroup()]
	switch node := cramped(c.Room, to, move.GetBytes()); {
	case from.Unfit != "":
		return fmt.Sprintf("group %d gives no ranges: %s", move.GetFromGroup(), from.Unfit)
	case to.Refusal() != "":
		return fmt.Sprintf("group %d takes no ranges: %s", move.GetToGroup(), to.Refusal())
	case node != "":
		return fmt.Sprintf("group %d takes no ranges: the disk of node %s has no room", move.GetToGroup(), node)
	}
	return ""
}

// heldUp says why a move that has begun does not go on; empty if it does.
func (c Cluster) heldUp(move *clusterv1.PlannedMove, op *clusterv1.Operation) string {
	switch {
	case c.Groups[move.GetFromGroup()].Unfit != "" || c.Groups[move.GetToGroup()].Unfit != "":
		return c.obstacle(move)
	case op.GetPaused():
		return fmt.Sprintf("operation %d is paused", op.GetOperationId())
	case op.GetProgress().GetWaits() != "":
		return fmt.Sprintf("operation %d: %s", op.GetOperationId(), op.GetProgress().GetWaits())
	}
	return ""
}

// progress is how far a plan is. It follows from the directory alone, so any leader goes on with it.
type progress struct {
	stages []nodev1.RebalanceStatus_Stage
	// Nil if nothing is to be done now.
	step *Step
	// Why nothing goes on; empty if something does.
	waits string
	// Streams have still to move.
	streams bool
}

// A node copies so many ranges at a time. More would only take their part of the rate.
const sentAtOnce = 2

func (c Cluster) progress() (p progress) {
	moves := c.Rebalance.GetMoves()
	next := make([]*clusterv1.Range, len(moves))
	p.stages = make([]nodev1.RebalanceStatus_Stage, len(moves))
	p.step, p.waits = c.createGroup()
	if p.step != nil || p.waits != "" {
		for i := range moves {
			p.stages[i] = nodev1.RebalanceStatus_STAGE_PLANNED
		}
		p.streams = slices.ContainsFunc(moves, func(m *clusterv1.PlannedMove) bool { return m.GetKeyspace() == streams })
		return p
	}
	count, taking, sending, goesOn := map[nodev1.RebalanceStatus_Stage]int{}, map[uint64]bool{}, map[string]int{}, false
	for i, move := range moves {
		p.stages[i], next[i] = c.stage(move)
		p.streams = p.streams || move.GetKeyspace() == streams && p.stages[i] < nodev1.RebalanceStatus_STAGE_DONE
		if count[p.stages[i]]++; p.stages[i] == nodev1.RebalanceStatus_STAGE_MOVING {
			taking[move.GetToGroup()] = true
			sending[c.Groups[move.GetFromGroup()].Leader]++
			held := c.heldUp(move, c.operation(next[i]))
			goesOn, p.waits = goesOn || held == "", cmp.Or(p.waits, held)
		}
	}
	room := count[nodev1.RebalanceStatus_STAGE_MOVING] < int(cmp.Or(c.Rebalance.GetMovesAtOnce(), c.settings().RebalanceMovesOrDefault()))
	for _, op := range c.Operations { // a split takes a moment, in which no later move is to take its move's place
		if c.own(op) && op.GetKind() == clusterv1.Operation_KIND_SPLIT && !op.Ended() && c.Groups[op.GetGroupId()].Unfit == "" {
			room, p.waits = false, cmp.Or(p.waits, "a range is being split")
		}
	}
	for i, move := range moves {
		switch {
		case p.stages[i] != nodev1.RebalanceStatus_STAGE_PLANNED || !room || taking[move.GetToGroup()] || p.step != nil:
		case sending[c.Groups[move.GetFromGroup()].Leader] >= sentAtOnce:
		case c.obstacle(move) != "":
			p.waits = cmp.Or(p.waits, c.obstacle(move))
		case next[i] == nil:
			p.waits = cmp.Or(p.waits, "a range that is to move is in an operation")
		default:
			p.step = c.advance(move, next[i])
		}
	}
	if len(moves) > 0 && count[nodev1.RebalanceStatus_STAGE_PLANNED]+count[nodev1.RebalanceStatus_STAGE_MOVING] == 0 {
		p.step, p.waits = c.finish(count[nodev1.RebalanceStatus_STAGE_DONE]), "ranges are being merged"
	}
	if goesOn || p.step != nil {
		p.waits = ""
	}
	return p
}

// advance cuts off what a range has beyond a move's span, or moves it.
func (c Cluster) advance(move *clusterv1.PlannedMove, r *clusterv1.Range) *Step {
	for _, at := range []uint64{move.GetLo(), move.GetHi()} {
		if at != r.GetLo() && r.Contains(at) {
			return c.step(r, move.GetWhy(), &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartSplit{
				StartSplit: &raftlogv1.StartSplit{RangeId: r.GetRangeId(), Epoch: r.GetEpoch(), At: at},
			}})
		}
	}
	return c.step(r, move.GetWhy(), &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartMove{
		StartMove: &raftlogv1.StartMove{RangeId: r.GetRangeId(), Epoch: r.GetEpoch(), GroupId: move.GetToGroup()},
	}})
}

// finish merges what has moved with its neighbours in the same group, so that ranges do not become ever more. Then
// it removes the surplus groups that are empty, and ends the rebalance.
func (c Cluster) finish(done int) *Step {
	if slices.ContainsFunc(c.Operations, func(op *clusterv1.Operation) bool { return c.own(op) && !op.Ended() }) {
		return nil
	}
	ranges := c.Map.GetRanges()
	for i, b := range ranges[1:] {
		a := ranges[i]
		free := a.GetOperationId() == 0 && b.GetOperationId() == 0 && c.Groups[a.GetGroupId()].Unfit == ""
		if free && a.GetKeyspace() == b.GetKeyspace() && a.GetGroupId() == b.GetGroupId() && slices.ContainsFunc(c.Rebalance.GetMoves(), func(m *clusterv1.PlannedMove) bool {
			return m.GetKeyspace() == b.GetKeyspace() && (m.Span().Contains(b.GetLo()) || m.GetHi() == b.GetLo())
		}) {
			return c.step(a, "they are neighbours in one group", &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartMerge{
				StartMerge: &raftlogv1.StartMerge{RangeId: a.GetRangeId(), Epoch: a.GetEpoch(), NextRangeId: b.GetRangeId(), NextEpoch: b.GetEpoch()},
			}})
		}
	}
	if step := c.removeGroup(); step != nil {
		return step
	}
	outcome := fmt.Sprintf("moves made: %d of %d", done, len(c.Rebalance.GetMoves()))
	if done < len(c.Rebalance.GetMoves()) {
		outcome += "; the ranges of the others were moved elsewhere, or their new groups removed: see skerry rebalance plan"
	}
	return c.steer(clusterv1.Rebalance_STATE_DONE, outcome)
}

// abandon gives up a move of a rebalance that has ended, or ends the rebalance of an operation that was given up:
// whoever cancels a move does not want it begun again. It is nil if there is neither.
func (c Cluster) abandon() *Step {
	for _, op := range c.Operations {
		switch {
		case c.own(op) && op.GetError() != "":
			return c.steer(clusterv1.Rebalance_STATE_STOPPED, fmt.Sprintf("operation %d was given up: %s", op.GetOperationId(), op.GetError()))
		case op.Rebalance() != 0 && !c.own(op) && copies(op):
			why := fmt.Sprintf("rebalance %d was stopped", op.Rebalance())
			return c.step(nil, why, &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_DecideMove{
				DecideMove: &raftlogv1.DecideMove{OperationId: op.GetOperationId(), Error: why},
			}})
		}
	}
	return nil
}
