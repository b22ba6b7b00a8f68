package cluster

import (
	"context"
	"flag"
	"fmt"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func controlCommands() []cli.Command {
	return []cli.Command{
		controlCommand("operations pause", "pause the move of a range",
			"The range is still served by its current group. To resume the copy: skerry operations resume",
			func(o *clusterv1.Operation) (*change.Plan, error) {
				return control(o, nodev1.ControlOperationAction_ACTION_PAUSE, nil), checkControllable(o)
			}),
		controlCommand("operations resume", "resume a paused move", "With -wait the command returns when the range has moved.",
			func(o *clusterv1.Operation) (*change.Plan, error) {
				if o.GetKind() == clusterv1.Operation_KIND_MOVE && o.GetState() == clusterv1.Operation_STATE_DONE {
					return &change.Plan{Nothing: fmt.Sprintf("operation %d has ended, and %s", o.GetOperationId(), whereIs(o))}, nil
				}
				return control(o, nodev1.ControlOperationAction_ACTION_RESUME, operationLeft), checkControllable(o)
			}),
		controlCommand("operations cancel", "cancel a move: the range stays in its group",
			"The range gets a new id, and the partial copy in the target group is removed. Once the\ntarget group serves the range, "+
				"the move cannot be cancelled: move the range back instead.", planCancel),
	}
}

func controlCommand(name, summary, detail string, plan func(*clusterv1.Operation) (*change.Plan, error)) cli.Command {
	return cli.Command{
		Name: name, Args: "OPERATION", Summary: summary, Detail: detail + "\n\n" + change.Help,
		Advises: true,
		Setup:   func(set *flag.FlagSet) cli.Action { return setUpControl(set, plan) },
	}
}

func planCancel(o *clusterv1.Operation) (*change.Plan, error) {
	w := control(o, nodev1.ControlOperationAction_ACTION_CANCEL, cancelLeft)
	switch {
	case o.GetKind() != clusterv1.Operation_KIND_MOVE:
	case o.GetState() == clusterv1.Operation_STATE_FAILED:
		return &change.Plan{Nothing: fmt.Sprintf("operation %d was given up already, and %s", o.GetOperationId(), whereIs(o))}, nil
	case o.GetState() == clusterv1.Operation_STATE_GIVEN_UP:
		w.Begun = &nodev1.OperateResponse{OperationId: o.GetOperationId(), Steps: []string{fmt.Sprintf("operation %d was given up already", o.GetOperationId())}}
		return w, nil
	}
	return w, checkControllable(o)
}

// setUpControl sets up a command that pauses, resumes or cancels an operation.
func setUpControl(set *flag.FlagSet, plan func(*clusterv1.Operation) (*change.Plan, error)) cli.Action {
	ch := change.Flags(set)
	return withID("move", "skerry operations", func(ctx context.Context, std cli.Streams, id uint64) error {
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			o := state.Operation(id)
			if o == nil {
				return nil, fmt.Errorf("there is no operation %d: see: skerry operations", id)
			}
			return plan(o)
		})
	})
}

// control builds the change.Plan for pausing, resuming or cancelling an operation. The last parameter is an optional function that
// describes the remaining work. That function always receives the operation's id, even if the cluster's response does not include
// it.
func control(o *clusterv1.Operation, action nodev1.ControlOperationAction_Action, left func(clusterstate.State, *nodev1.OperateResponse) (string, error)) *change.Plan {
	id := o.GetOperationId()
	w := &change.Plan{
		Action: func(request *nodev1.OperateRequest) {
			request.Action = &nodev1.OperateRequest_ControlOperation{ControlOperation: &nodev1.ControlOperationAction{OperationId: id, Action: action}}
		},
		Watch: "skerry operations", Long: true,
		InEffect: action == nodev1.ControlOperationAction_ACTION_PAUSE && o.GetPaused() ||
			action == nodev1.ControlOperationAction_ACTION_RESUME && !o.GetPaused(),
	}
	if left != nil {
		w.Left = func(state clusterstate.State, _ *nodev1.OperateResponse) (string, error) {
			return left(state, &nodev1.OperateResponse{OperationId: id})
		}
	}
	return w
}

// checkControllable returns an error unless the operation is a running move. Only such a move can be paused, resumed or cancelled.
func checkControllable(o *clusterv1.Operation) error {
	id := o.GetOperationId()
	switch {
	case o.GetKind() != clusterv1.Operation_KIND_MOVE:
		return fmt.Errorf("operation %d is a %s: only moves can be paused, resumed and cancelled", id, output.EnumName(o.GetKind().String(), "KIND_"))
	case o.GetState() == clusterv1.Operation_STATE_RUNNING:
		return nil
	case targetOf(o) == 0 || len(o.Placed()) == 0 || o.Placed()[0].GetGroupId() != targetOf(o):
		return fmt.Errorf("operation %d was given up, and %s", id, whereIs(o))
	}
	stage, when := "is already committed", ", once the operation has ended"
	if o.Ended() {
		stage, when = "has ended", ""
	}
	return fmt.Errorf("operation %d %s, and %s; to move the range back%s: skerry ranges move %d -to %d",
		id, stage, whereIs(o), when, o.Placed()[0].GetRangeId(), o.GetGroupId())
}

// cancelLeft describes the progress of rolling back a cancelled move.
func cancelLeft(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
	id := answer.GetOperationId()
	o := state.Operation(id)
	switch {
	case o != nil && o.GetState() == clusterv1.Operation_STATE_FAILED:
		return "", nil
	case o != nil && (o.GetState() == clusterv1.Operation_STATE_MOVED || o.GetState() == clusterv1.Operation_STATE_DONE):
		return "", checkControllable(o)
	}
	return operationLeft(state, answer)
}
