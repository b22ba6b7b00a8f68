package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// moving is the name of the fault that moves a range. Range moves are also started during other faults.
const moving = "move range"

// moveBeside starts a range move during about half of all faults.
func (n *Nemesis) moveBeside(ctx context.Context, fault kind) error {
	all := n.kinds()
	at := slices.IndexFunc(all, func(k kind) bool { return k.name == moving })
	if at < 0 || fault.name == moving || n.random.IntN(companions) != 0 {
		return nil
	}
	_, err := n.begin(ctx, all[at])
	return err
}

func moveRange(ctx context.Context, n *Nemesis) (string, func() error, error) {
	_, on, err := n.startMove(ctx)
	return on, nil, err
}

// startMove starts moving a random range to another random group.
func (n *Nemesis) startMove(ctx context.Context) (operation uint64, on string, err error) {
	state, err := n.state(ctx)
	if err != nil {
		return 0, "", err
	}
	var free []*clusterv1.Range
	for _, r := range state.GetMap().GetRanges() {
		if r.GetOperationId() == 0 {
			free = append(free, r)
		}
	}
	if len(free) == 0 {
		return 0, "", nothing("all ranges are busy with other operations")
	}
	r := free[n.random.IntN(len(free))]
	var targets []uint64
	for _, group := range state.GetMap().GetGroups() {
		if id := group.GetGroupId(); id != clusterv1.DirectoryGroup && id != r.GetGroupId() {
			targets = append(targets, id)
		}
	}
	if len(targets) == 0 {
		return 0, "", nothing("there is only one data group")
	}
	target := targets[n.random.IntN(len(targets))]
	outcome, err := n.ask(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: r.GetRangeId(), GroupId: target}}})
	return outcome.GetOperationId(), fmt.Sprintf("operation %d: range %d from group %d to %d",
		outcome.GetOperationId(), r.GetRangeId(), r.GetGroupId(), target), err
}

func (n *Nemesis) control(ctx context.Context, operation uint64, action nodev1.ControlOperationAction_Action) error {
	return n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ControlOperation{
		ControlOperation: &nodev1.ControlOperationAction{OperationId: operation, Action: action},
	}})
}

// pauseMove starts a move, and pauses it after a random delay.
func pauseMove(ctx context.Context, n *Nemesis) (string, func() error, error) {
	operation, on, err := n.startMove(ctx)
	if err != nil {
		return on, nil, err
	}
	retry.Pause(ctx, n.between(0, stopWithin))
	return on, func() error { return n.resume(ctx) }, n.control(ctx, operation, nodev1.ControlOperationAction_ACTION_PAUSE)
}

// stopWithin is the longest delay before a move is paused. It is roughly the duration of a move.
const stopWithin = 300 * ms

func cancelMove(ctx context.Context, n *Nemesis) (string, func() error, error) {
	operation, on, err := n.startMove(ctx)
	if err != nil {
		return on, nil, err
	}
	retry.Pause(ctx, n.between(0, stopWithin))
	return on, nil, n.control(ctx, operation, nodev1.ControlOperationAction_ACTION_CANCEL)
}

// resume resumes all paused moves. If a request fails, the method tend retries it later.
func (n *Nemesis) resume(ctx context.Context) error {
	state, err := n.state(ctx)
	for _, operation := range state.GetOperations() {
		if operation.GetPaused() && operation.GetState() == clusterv1.Operation_STATE_RUNNING && err == nil {
			err = n.control(ctx, operation.GetOperationId(), nodev1.ControlOperationAction_ACTION_RESUME)
		}
	}
	if _, ok := errors.AsType[*noEffectError](err); ok {
		return nil
	}
	return err
}
