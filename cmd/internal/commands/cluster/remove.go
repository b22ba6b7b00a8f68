package cluster

import (
	"context"
	"flag"
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func groupsRemoveCommand() cli.Command {
	return cli.Command{
		Name: "groups remove", Args: "GROUP", Summary: "move all ranges of a group to other groups, and remove it",
		Advises: true,
		Detail: `The ranges move one at a time, each to the group with the least data. Writes and queries continue
meanwhile. To see the progress: skerry operations. Until the last range has moved, -keep cancels
the removal, and the group keeps its remaining ranges. A running move still completes, unless
you cancel it: skerry operations cancel

` + change.Help,
		Setup: setUpGroupsRemove,
	}
}

func setUpGroupsRemove(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	keep := set.Bool("keep", false, "cancel the removal, and keep the group")
	return withID("group", "skerry groups", func(ctx context.Context, std cli.Streams, id uint64) error {
		if id == clusterv1.DirectoryGroup {
			return flags.Usagef("group %d is the directory group, which cannot be removed; see: skerry groups", id)
		}
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			return planRemoval(state, id, *keep)
		})
	})
}

// planRemoval plans the removal of a group. It first checks whether the group still exists, so that the command is safe to repeat.
func planRemoval(state clusterstate.State, id uint64, keep bool) (*change.Plan, error) {
	if err := rangesMove(state); err != nil {
		return nil, err
	}
	switch known := id < state.GetMap().GetCluster().GetNextGroupId(); {
	case state.Group(id) != nil:
	case known && !keep:
		return &change.Plan{Nothing: fmt.Sprintf("group %d was removed already", id)}, nil
	case known:
		return nil, fmt.Errorf("group %d was removed already; to create a new group: skerry groups create", id)
	default:
		return nil, fmt.Errorf("there is no group %d: see: skerry groups", id)
	}
	w := &change.Plan{
		Action: func(request *nodev1.OperateRequest) {
			request.Action = &nodev1.OperateRequest_RemoveGroup{RemoveGroup: &nodev1.RemoveGroupAction{GroupId: id, Keep: keep}}
		},
		Watch: "skerry operations", Long: true, InEffect: keep != (state.Group(id).GetState() == clusterv1.GroupState_GROUP_STATE_LEAVING),
	}
	if !keep {
		w.Left = func(state clusterstate.State, _ *nodev1.OperateResponse) (string, error) { return groupLeft(state, id) }
	}
	return w, nil
}

// groupLeft describes the remaining ranges and running moves of a group that is being removed.
func groupLeft(state clusterstate.State, id uint64) (string, error) {
	group := state.Group(id)
	if group == nil {
		return "", nil
	}
	if group.GetState() != clusterv1.GroupState_GROUP_STATE_LEAVING {
		return "", fmt.Errorf("the removal of group %d was cancelled: somebody ran skerry groups remove %d -keep", id, id)
	}
	ranges := uint64(0)
	for _, r := range state.GetMap().GetRanges() {
		if r.GetGroupId() == id {
			ranges++
		}
	}
	text := []string{fmt.Sprintf("group %d still has %s", id, output.Plural(ranges, "range"))}
	for _, o := range state.GetOperations() {
		if o.GetKind() == clusterv1.Operation_KIND_MOVE && !o.Ended() && (o.GetGroupId() == id || targetOf(o) == id) {
			text = append(text, fmt.Sprintf("operation %d: %s", o.GetOperationId(), moveText(o)))
		}
	}
	switch {
	case ranges == 0 && len(text) == 1:
		return fmt.Sprintf("group %d is empty and about to be removed", id), nil
	case ranges == 0:
		text[0] = fmt.Sprintf("group %d has no range left", id)
	}
	return strings.Join(text, "; "), nil
}
