package cluster

import (
	"context"
	"flag"
	"fmt"
	"strconv"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func rangesMoveCommand() cli.Command {
	return cli.Command{
		Name: "ranges move", Args: "RANGE", Summary: "move a range to another group, with its data",
		Advises: true,
		Detail: `Writes and queries continue during the move. At the end, requests for this range pause briefly,
and the range gets a new id. To see the progress: skerry operations. To resume waiting, repeat
the command with -wait.

` + change.Help,
		Setup: setUpRangesMove,
	}
}

func setUpRangesMove(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	to := set.String("to", "", "`GROUP` number of the target group; required")
	return withID("range", "skerry ranges", func(ctx context.Context, std cli.Streams, id uint64) error {
		if *to == "" {
			return flags.Usagef("give -to with the number of the group that takes the range; see: skerry groups")
		}
		target, err := strconv.ParseUint(*to, 10, 64)
		if err != nil || target == 0 {
			return flags.Usagef("-to is %q: want the number of a group; see: skerry groups", *to)
		}
		if target == clusterv1.DirectoryGroup {
			return flags.Usagef("-to is %d: that group is the directory group, which takes no ranges; see: skerry groups", target)
		}
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			return planMove(state, id, target)
		})
	})
}

// planMove plans the move according to whether the range is still in its old group, is moving, or has already moved. Handling all
// three cases makes the command safe to repeat.
func planMove(state clusterstate.State, id, to uint64) (*change.Plan, error) {
	if state.Group(to) == nil {
		return nil, fmt.Errorf("there is no group %d: see: skerry groups", to)
	}
	if err := rangesMove(state); err != nil {
		return nil, err
	}
	w := &change.Plan{
		Action: func(request *nodev1.OperateRequest) {
			request.Action = &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: id, GroupId: to}}
		},
		Left: operationLeft, Watch: "skerry operations", Long: true,
	}
	last := state.LastOf(id)
	switch r := state.Range(id); {
	case r.GetGroupId() == to && r.GetOperationId() == 0:
		return &change.Plan{Nothing: fmt.Sprintf("range %d is in group %d already", id, to)}, nil
	case targetOf(last) == to && last.GetState() != clusterv1.Operation_STATE_GIVEN_UP && !last.Ended():
		w.Begun = &nodev1.OperateResponse{
			OperationId: last.GetOperationId(), Steps: []string{fmt.Sprintf("operation %d is already moving the range", last.GetOperationId())},
		}
		if last.GetPaused() && last.GetState() == clusterv1.Operation_STATE_RUNNING {
			w.Begun.Steps = append(w.Begun.Steps, fmt.Sprintf("the move is paused; to resume it: skerry operations resume %d", last.GetOperationId()))
		}
	case r != nil:
	case len(last.Placed()) == 1 && state.Range(last.Placed()[0].GetRangeId()).GetGroupId() == to:
		return &change.Plan{Nothing: fmt.Sprintf("operation %d has ended, and %s", last.GetOperationId(), whereIs(last))}, nil
	case len(last.Placed()) > 0:
		return nil, fmt.Errorf("there is no range %d any more, operation %d replaced it: see: skerry ranges", id, last.GetOperationId())
	default:
		return nil, fmt.Errorf("there is no range %d: see: skerry ranges", id)
	}
	return w, nil
}

// rangesMove returns an error unless the cluster's data format supports moving ranges.
func rangesMove(state clusterstate.State) error {
	return clusterv1.NeedsFormat("moving ranges", clusterv1.FeatureMoves.Format(), state.GetMap().GetCluster().FormatOrFirst())
}
