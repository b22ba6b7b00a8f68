package controller

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// moveRange starts to move a range to another group.
func (o *operating) moveRange(ctx context.Context, want *nodev1.MoveAction) (*nodev1.OperateResponse, error) {
	if err := clusterv1.NeedsFormat("moving ranges", clusterv1.FeatureMoves.Format(), o.picture.Map.GetCluster().FormatOrFirst()); err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrUnwise, err)
	}
	// Check for a repeated request first, because the range may no longer exist once its move has started.
	if i := slices.IndexFunc(o.operations, func(op *clusterv1.Operation) bool { return bytes.Equal(op.GetRequestId(), o.request.GetRequestId()) }); i >= 0 {
		known := o.operations[i]
		return &nodev1.OperateResponse{
			Steps: moveSteps(one(known.GetBefore()), one(known.GetAfter()).GetGroupId()), OperationId: known.GetOperationId(),
			MapVersion: o.picture.Map.GetCluster().GetMapVersion(),
		}, nil
	}
	r := o.findRange(want.GetRangeId())
	if r == nil {
		return nil, fmt.Errorf("%w: there is no range %d: see skerry ranges", fault.ErrBadRequest, want.GetRangeId())
	}
	switch {
	case want.GetGroupId() == r.GetGroupId():
		return nil, fmt.Errorf("%w: range %d is in group %d already: choose another group", fault.ErrUnwise, r.GetRangeId(), r.GetGroupId())
	case r.GetOperationId() != 0:
		return nil, fmt.Errorf("%w: range %d is in use by operation %d: wait until that operation has ended", fault.ErrUnwise, r.GetRangeId(), r.GetOperationId())
	}
	if err := o.mayReceive(want.GetGroupId(), r.GetGroupId()); err != nil {
		return nil, err
	}
	target := placement.JudgeRanges(o.picture, o.placement(), o.operations).Groups[want.GetGroupId()]
	if target.Closed != "" && !o.request.GetForce() {
		return nil, fmt.Errorf("%w: the range would be worse off in group %d: %s (use -force to skip this check)",
			fault.ErrUnwise, want.GetGroupId(), target.Closed)
	}
	return o.change(ctx, o.besideRebalance(moveSteps(r, want.GetGroupId())), &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartMove{
		StartMove: &raftlogv1.StartMove{RangeId: r.GetRangeId(), Epoch: r.GetEpoch(), GroupId: want.GetGroupId()}}})
}

// mayReceive returns an error if an operator cannot move data from some groups to another.
func (o *operating) mayReceive(target uint64, sources ...uint64) error {
	switch {
	case o.findGroup(target) == nil:
		return fmt.Errorf("%w: there is no group %d: see skerry groups", fault.ErrBadRequest, target)
	case target == clusterv1.DirectoryGroup:
		return fmt.Errorf("%w: group %d is the directory group and cannot receive ranges: choose another group", fault.ErrUnwise, target)
	}
	for _, group := range append(sources, target) {
		if g := o.findGroup(group); g.Reserved() {
			return fmt.Errorf("%w: group %d is reserved for tenant %q; to end that: %s", fault.ErrUnwise, group, g.GetTenant(), undoIsolation(g.GetTenant()))
		}
		if leaderOf(o.picture, group) == "" {
			return fmt.Errorf("%w: group %d has no leader", fault.ErrNotReady, group)
		}
	}
	return nil
}

func moveSteps(r *clusterv1.Range, target uint64) []string {
	return []string{
		fmt.Sprintf("range %d moves from group %d to group %d: its data is copied, while clients keep adding and querying blocks",
			r.GetRangeId(), r.GetGroupId(), target),
		fmt.Sprintf("then AddBlock calls and queries of the range wait for a moment, until group %d has taken over", target),
		fmt.Sprintf("group %d removes its copy of the range", r.GetGroupId()),
	}
}

// controlOperation pauses, resumes or cancels a move whose outcome is not decided yet.
func (o *operating) controlOperation(ctx context.Context, want *nodev1.ControlOperationAction) (*nodev1.OperateResponse, error) {
	i := slices.IndexFunc(o.operations, func(op *clusterv1.Operation) bool { return op.GetOperationId() == want.GetOperationId() })
	if i < 0 {
		return nil, fmt.Errorf("%w: there is no operation %d, or it ended long ago: see skerry operations", fault.ErrBadRequest, want.GetOperationId())
	}
	op := o.operations[i]
	id, source := op.GetOperationId(), op.GetGroupId()
	var step string
	change := &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_PauseMove{
		PauseMove: &raftlogv1.PauseMove{OperationId: id, Paused: want.GetAction() == nodev1.ControlOperationAction_ACTION_PAUSE},
	}}
	switch want.GetAction() {
	case nodev1.ControlOperationAction_ACTION_PAUSE:
		step = fmt.Sprintf("operation %d stops until it is resumed; the range stays in group %d meanwhile", id, source)
	case nodev1.ControlOperationAction_ACTION_RESUME:
		step = fmt.Sprintf("operation %d continues", id)
	case nodev1.ControlOperationAction_ACTION_CANCEL:
		step = fmt.Sprintf("operation %d is given up: the range stays in group %d, and what was copied is removed", id, source)
		change.Change = &raftlogv1.DirectoryChange_DecideMove{DecideMove: &raftlogv1.DecideMove{OperationId: id, Error: o.cancellation()}}
	default:
		return nil, fmt.Errorf("%w: the action must be pause, resume or cancel", fault.ErrBadRequest)
	}
	owner, _ := sides(op)
	held, _ := recorded(o.picture, o.operations).Pace(op)
	switch cancels := want.GetAction() == nodev1.ControlOperationAction_ACTION_CANCEL; {
	case op.GetKind() != clusterv1.Operation_KIND_MOVE:
		return nil, fmt.Errorf("%w: operation %d is not a range move, so it cannot be paused, resumed or cancelled: it ends by itself", fault.ErrUnwise, id)
	case held && !op.GetPaused() && want.GetAction() == nodev1.ControlOperationAction_ACTION_RESUME:
		return nil, fmt.Errorf("%w: operation %d is paused because its rebalance is not running: run skerry rebalance resume", fault.ErrUnwise, id)
	case op.GetState() == clusterv1.Operation_STATE_RUNNING || cancels && owner == source: // cancelling a move that was already given up changes nothing
	case owner == source:
		return nil, fmt.Errorf("%w: operation %d was given up: start a new move instead", fault.ErrUnwise, id)
	default:
		return nil, fmt.Errorf("%w: operation %d cannot be stopped, because it is already committed: move the range back instead", fault.ErrUnwise, id)
	}
	return o.change(ctx, []string{step}, change)
}

// cancellation returns the text that records who cancelled a move, and why.
func (o *operating) cancellation() string {
	text := "cancelled"
	if o.request.GetActor() != "" {
		text += " by " + o.request.GetActor()
	}
	if o.request.GetReason() != "" {
		text += ": " + o.request.GetReason()
	}
	return text
}
