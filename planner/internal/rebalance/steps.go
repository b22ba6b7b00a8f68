package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Step is a change to the directory. It is valid only for the map version that it was decided on.
type Step struct {
	*raftlogv1.DirectoryChange
	RequestID []byte
}

// own reports whether an operation belongs to the current, unfinished rebalance.
func (c Cluster) own(op *clusterv1.Operation) bool {
	return c.Rebalance.Open() && op.Rebalance() == c.Rebalance.GetId()
}

// Pace reports whether an operation is paused because its rebalance is paused. It also returns how many bytes per second the
// operation may copy; 0 means no limit.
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

// stage derives a planned move's progress from the cluster map. A planned move may cover several ranges. The second result is the
// range that is moving now or should move next. It is nil if all remaining ranges are busy with other operations.
func (c Cluster) stage(move *clusterv1.PlannedMove) (stage nodev1.RebalanceStatus_Stage, next *clusterv1.Range) {
	stage = nodev1.RebalanceStatus_STAGE_DONE
	target, exists := c.Groups[move.GetToGroup()]
	for _, r := range slices.Backward(c.ranges(move.Span())) {
		switch op := c.operation(r); {
		case c.own(op) && op.GetKind() == clusterv1.Operation_KIND_MOVE:
			return nodev1.RebalanceStatus_STAGE_MOVING, r
		case r.GetGroupId() == move.GetToGroup():
		case r.GetGroupId() == move.GetFromGroup() && exists && !target.Leaving:
			stage = nodev1.RebalanceStatus_STAGE_PLANNED
			if op == nil {
				next = r
			}
		case stage == nodev1.RebalanceStatus_STAGE_DONE:
			stage = nodev1.RebalanceStatus_STAGE_SKIPPED
		}
	}
	return stage, next
}

// obstacle returns the reason why a move cannot start, or "" if it can.
func (c Cluster) obstacle(move *clusterv1.PlannedMove) string {
	from, to := c.Groups[move.GetFromGroup()], c.Groups[move.GetToGroup()]
	switch node := nodeWithoutRoom(c.Room, to, move.GetBytes()); {
	case from.Unfit != "":
		return fmt.Sprintf("group %d cannot hand over ranges: %s", move.GetFromGroup(), from.Unfit)
	case to.Refusal() != "":
		return fmt.Sprintf("group %d cannot receive ranges: %s", move.GetToGroup(), to.Refusal())
	case node != "":
		return fmt.Sprintf("group %d cannot receive ranges: the disk of node %s has no room", move.GetToGroup(), node)
	}
	return ""
}

// heldUp returns the reason why a running move makes no progress, or "".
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

// progress is the state of a plan's execution. It is derived from the directory alone, so a new leader can continue the plan.
type progress struct {
	stages []nodev1.RebalanceStatus_Stage
	// step is the next step, or nil if there is nothing to do now.
	step *Step
	// waits is the reason why the rebalance is blocked, or empty if it is making progress.
	waits string
	// streams is set while moves of stream ranges remain.
	streams bool
}

// sentAtOnce is how many ranges one node sends at a time. Sending more would not be faster, because all ranges that a node sends
// share one rate limit.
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
		count[p.stages[i]]++
		if p.stages[i] == nodev1.RebalanceStatus_STAGE_MOVING {
			taking[move.GetToGroup()] = true
			sending[c.Groups[move.GetFromGroup()].Leader]++
			held := c.heldUp(move, c.operation(next[i]))
			goesOn, p.waits = goesOn || held == "", cmp.Or(p.waits, held)
		}
	}
	room := count[nodev1.RebalanceStatus_STAGE_MOVING] < int(cmp.Or(c.Rebalance.GetMovesAtOnce(), c.settings().RebalanceMovesOrDefault()))
	for _, op := range c.Operations { // a split prepares a move, so start no other move that would take its turn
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
			p.waits = cmp.Or(p.waits, "a range of the plan is part of another operation")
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

// advance returns the next step of a move: a split if the range extends beyond the move's span, and otherwise the move itself.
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

// finish merges the moved ranges with their neighbours in the same group, so that the number of ranges does not keep growing.
// Then it removes the empty surplus groups, and ends the rebalance.
func (c Cluster) finish(done int) *Step {
	if slices.ContainsFunc(c.Operations, func(op *clusterv1.Operation) bool { return c.own(op) && !op.Ended() }) {
		return nil
	}
	ranges := c.Map.GetRanges()
	for i, b := range ranges[1:] {
		a := ranges[i]
		free := a.GetOperationId() == 0 && b.GetOperationId() == 0 && c.Groups[a.GetGroupId()].Unfit == ""
		if free && a.GetKeyspace() == b.GetKeyspace() && a.GetGroupId() == b.GetGroupId() &&
			slices.ContainsFunc(c.Rebalance.GetMoves(), func(m *clusterv1.PlannedMove) bool {
				return m.GetKeyspace() == b.GetKeyspace() && (m.Span().Contains(b.GetLo()) || m.GetHi() == b.GetLo())
			}) {
			return c.step(a, "the ranges are adjacent and in the same group", &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartMerge{
				StartMerge: &raftlogv1.StartMerge{RangeId: a.GetRangeId(), Epoch: a.GetEpoch(), NextRangeId: b.GetRangeId(), NextEpoch: b.GetEpoch()},
			}})
		}
	}
	if step := c.removeGroup(); step != nil {
		return step
	}
	outcome := fmt.Sprintf("moves made: %d of %d", done, len(c.Rebalance.GetMoves()))
	if done < len(c.Rebalance.GetMoves()) {
		outcome += "; the other moves were skipped, because their ranges had moved elsewhere or their target groups were removed: see skerry rebalance plan"
	}
	return c.steer(clusterv1.Rebalance_STATE_DONE, outcome)
}

// abandon returns the step that cancels a move whose rebalance has ended. It also stops a rebalance if one of its operations was
// cancelled, so that the move is not started again. It returns nil if neither applies.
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
