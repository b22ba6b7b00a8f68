package cluster

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func rebalanceCommands() []cli.Command {
	return []cli.Command{
		rebalancePlanCommand(),
		{
			Name: "rebalance start", Summary: "adapt the number of groups to the nodes, and even out their ranges",
			Advises: true,
			Detail: `Plans a rebalance and starts it. Writes and queries continue meanwhile. Run it after nodes have
joined or left: it creates or removes groups, and spreads streams and tenants. With -plan it
executes a plan that was shown by skerry rebalance plan, unless that plan is out of date.

-wait also waits until replicas and leaders are spread. If a rebalance is already running, the
command waits for that one.

` + change.Help,
			Setup: setUpRebalanceStart,
		},
		rebalanceStatusCommand(),
		steerCommand("pause", "pause a rebalance and its moves",
			nodev1.RebalanceAction_ACTION_PAUSE, clusterv1.Rebalance_STATE_PAUSED, nil),
		steerCommand("resume", "resume a paused rebalance, or change the limits of a running one",
			nodev1.RebalanceAction_ACTION_RESUME, clusterv1.Rebalance_STATE_RUNNING, rebalanceLeft),
		steerCommand("stop", "end a rebalance, and cancel its moves",
			nodev1.RebalanceAction_ACTION_STOP, clusterv1.Rebalance_STATE_STOPPED, stopLeft),
	}
}

// rebalanceChange returns a change.Plan that sends a rebalance action and waits for the rebalance.
func rebalanceChange(action *nodev1.RebalanceAction) *change.Plan {
	return &change.Plan{
		Action: func(request *nodev1.OperateRequest) {
			request.Action = &nodev1.OperateRequest_Rebalance{Rebalance: action}
		},
		Left: rebalanceLeft, Watch: "skerry rebalance status", Again: "skerry rebalance start -wait", Long: true,
	}
}

// rebalancing returns the last rebalance. It fails if the cluster's data format does not support rebalancing.
func rebalancing(ask *change.Asker) (*clusterv1.Rebalance, error) {
	state, err := ask.Cluster()
	return state.GetRebalance().GetRebalance(), cmp.Or(err, clusterv1.CanRebalance(state.GetMap().GetCluster().FormatOrFirst()))
}

// hasLimits reports whether a rebalance already has the limits that an action asks for.
func hasLimits(r *clusterv1.Rebalance, action *nodev1.RebalanceAction) bool {
	return keeps(action.GetBytesPerSecond(), r.GetBytesPerSecond()) && keeps(action.GetMovesAtOnce(), r.GetMovesAtOnce())
}

// keeps reports whether a flag, which is 0 if it was not given, leaves a value as it is.
func keeps[N uint32 | uint64](given, value N) bool { return given == 0 || given == value }

func limitFlags(set *flag.FlagSet, action *nodev1.RebalanceAction) {
	set.Func("rate", "`BYTES` maximum bytes to copy per second; overrides the setting rebalance-rate",
		clustersettings.Flag("rebalance-rate", &action.BytesPerSecond))
	set.Func("moves", "`N` number of concurrent range moves; overrides the setting rebalance-moves",
		clustersettings.Flag("rebalance-moves", &action.MovesAtOnce))
}

func setUpRebalanceStart(set *flag.FlagSet) cli.Action {
	ch, goal, action := change.Flags(set), goalFlags(set), &nodev1.RebalanceAction{Action: nodev1.RebalanceAction_ACTION_START}
	set.Func("plan", "`ID` carry out the plan with this id, as shown by: skerry rebalance plan", func(id string) error {
		action.PlanId = id
		if id == "" {
			return fmt.Errorf("want the id of a plan; a plan without moves has no id")
		}
		return nil
	})
	limitFlags(set, action)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		if action.GetPlanId() != "" && goal.GetStreamGroups() > 0 {
			return flags.Usagef("-streams.groups cannot be combined with -plan, because a plan is carried out as it was shown: " +
				"give -streams.groups to skerry rebalance plan")
		}
		return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
			last, err := rebalancing(ask)
			w := rebalanceChange(action)
			w.Left = untilSpread(std)
			same := action.GetPlanId() == "" && hasLimits(last, action) && keeps(goal.GetStreamGroups(), last.GetGoal().GetStreamGroups())
			switch {
			case err != nil:
				return nil, err
			case last.GetState() == clusterv1.Rebalance_STATE_PAUSED:
				return nil, fmt.Errorf("rebalance %d is paused: run skerry rebalance resume, or skerry rebalance stop", last.GetId())
			case last.Open() && same:
				w.Begun = &nodev1.OperateResponse{RebalanceId: last.GetId(), Steps: []string{fmt.Sprintf("rebalance %d is already running", last.GetId())}}
				return w, nil
			case last.Open() || action.GetPlanId() != "": // send the request as it is, and let the cluster accept or refuse it
				return w, nil
			}
			plan, err := askPlan(ask, std, goal)
			if err == nil && ch.Client.Format.Value == client.FormatTable {
				err = describePlan(ask, plan).write(std.Out)
			}
			switch {
			case err != nil:
			case plan.GetResizes():
				// Send the goal instead of the previewed plan's id, so that the cluster makes a new plan later. Right after nodes
				// have joined or left, replicas and leaders are still moving between nodes. Given only a goal, the cluster plans
				// after that movement has ended.
				action.Goal = goal
				w.Left = untilResized(w.Left, plan, func() (bool, error) { return fellShort(ask, std, goal, plan) })
			case !plan.Empty():
				action.PlanId, action.Goal = plan.GetId(), goal
			case plan.GetHindered():
				err = errors.New(hindered)
			default:
				err = onlySpread(ask, w, ch.Wait)
			}
			return w, err
		})
	})
}

// onlySpread adjusts the change.Plan when the rebalance would move no ranges. With -wait, the command still waits until replicas and
// leaders are spread evenly over the nodes.
func onlySpread(ask *change.Asker, w *change.Plan, wait bool) error {
	state, err := ask.Cluster()
	if status := state.GetRebalance(); wait && (status.GetSpreading() != "" || status.GetSpreadingBlocked() != "") {
		w.Begun = &nodev1.OperateResponse{Steps: []string{noMoves}}
	} else {
		w.Nothing = noMoves
	}
	return err
}

// untilSpread returns a progress function for -wait. It first waits for the rebalance that the cluster's response names, if any, and
// then until replicas and leaders are spread over the nodes.
func untilSpread(std cli.Streams) func(clusterstate.State, *nodev1.OperateResponse) (string, error) {
	ended := false
	return func(state clusterstate.State, response *nodev1.OperateResponse) (string, error) {
		if !ended && response.GetRebalanceId() != 0 {
			left, err := rebalanceLeft(state, response)
			if left != "" || err != nil {
				return left, err
			}
			ended = true
		}
		status := state.GetRebalance()
		if status.GetSpreading() != "" {
			return "spreading replicas and leaders: " + status.GetSpreading(), nil
		}
		if status.GetSpreadingBlocked() != "" {
			fmt.Fprintf(std.Err, "replicas may stay uneven for now: %s\n", output.OneLine(status.GetSpreadingBlocked()))
		}
		return "", nil
	}
}

// untilResized extends a progress function with a final check that the number of groups has changed as the preview showed. The check
// is needed because the cluster makes its own plan after the preview. The cluster's plan may make fewer changes than the preview: if
// a group is unavailable at that moment.
func untilResized(
	wait func(clusterstate.State, *nodev1.OperateResponse) (string, error), preview *nodev1.RebalancePlan, resizes func() (bool, error),
) func(clusterstate.State, *nodev1.OperateResponse) (string, error) {
	return func(state clusterstate.State, response *nodev1.OperateResponse) (string, error) {
		if left, err := wait(state, response); left != "" || err != nil {
			return left, err
		}
		const advice = "see skerry rebalance plan and skerry doctor, then run skerry rebalance start again"
		if created := preview.GetCreatedGroups(); len(created) > 0 && state.GetMap().GetCluster().GetNextGroupId() <= created[0] {
			return "", fmt.Errorf("the rebalance has ended without creating groups: %s", advice)
		}
		unfinished, err := resizes()
		if err == nil && unfinished {
			err = fmt.Errorf("the rebalance has ended, but the numbers of groups and stream groups do not suit the nodes and the writes yet: %s", advice)
		}
		return "", err
	}
}

// fellShort reports whether a rebalance has left out a change of the groups that its preview showed. If the load or the
// nodes have changed meanwhile, and ask for more, it only prints a note.
func fellShort(ask *change.Asker, std cli.Streams, goal *clusterv1.RebalanceGoal, preview *nodev1.RebalancePlan) (bool, error) {
	plan, err := askPlan(ask, std, goal)
	streamsLeft := plan.GetStreamGroupsAfter() != plan.GetStreamGroupsBefore()
	if goal.GetStreamGroups() > 0 {
		// The plan's Resizes field cannot tell whether anything is left to do. It is also set if the cluster has not recorded the
		// requested number of stream groups.
		return streamsLeft || len(plan.GetCreatedGroups()) > 0, err
	}
	if !plan.GetResizes() {
		return false, err
	}
	previewed := func(id uint64) bool {
		return slices.Contains(preview.GetCreatedGroups(), id) || slices.Contains(preview.GetRemovedGroups(), id)
	}
	had := preview.GetStreamGroupsBefore()
	streamsStayed := had != preview.GetStreamGroupsAfter() && had == plan.GetStreamGroupsBefore()
	if streamsStayed || slices.ContainsFunc(slices.Concat(plan.GetCreatedGroups(), plan.GetRemovedGroups()), previewed) || plan.GetHindered() {
		return true, nil
	}
	fmt.Fprintln(std.Err, "note: the load or the nodes have changed, so another rebalance would help: see skerry rebalance plan")
	return false, nil
}

func planFill(ask *change.Asker, count uint32, goal *clusterv1.RebalanceGoal) (*change.Plan, error) {
	w := rebalanceChange(nil)
	w.Action = func(request *nodev1.OperateRequest) {
		request.Action = &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: count, Fill: goal}}
	}
	_, err := rebalancing(ask)
	return w, err
}

func steerCommand(name, summary string, action nodev1.RebalanceAction_Action, to clusterv1.Rebalance_State,
	left func(clusterstate.State, *nodev1.OperateResponse) (string, error),
) cli.Command {
	return cli.Command{
		Name: "rebalance " + name, Summary: summary, Detail: change.Help,
		Advises: true,
		Setup: func(set *flag.FlagSet) cli.Action {
			ch, wanted := change.Flags(set), &nodev1.RebalanceAction{Action: action}
			if action == nodev1.RebalanceAction_ACTION_RESUME {
				limitFlags(set, wanted)
			}
			return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
				return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
					last, err := rebalancing(ask)
					w := rebalanceChange(wanted)
					w.Left, w.Again = left, ""
					w.InEffect = last.GetState() == to && hasLimits(last, wanted)
					done := last.GetState() == clusterv1.Rebalance_STATE_DONE
					if done && to != clusterv1.Rebalance_STATE_PAUSED || last == nil && to == clusterv1.Rebalance_STATE_STOPPED {
						w.Nothing = "no rebalance is running"
					}
					return w, err
				})
			})
		},
	}
}

// rebalanceLeft describes the progress of the rebalance that the response names. It returns "" once the rebalance is done.
func rebalanceLeft(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
	status, id := state.GetRebalance(), answer.GetRebalanceId()
	r := status.GetRebalance()
	switch {
	case r.GetId() != id:
		return "", fmt.Errorf("rebalance %d has ended, and another one has begun: see: skerry rebalance status", id)
	case r.GetState() == clusterv1.Rebalance_STATE_DONE:
		return "", nil
	case r.GetState() == clusterv1.Rebalance_STATE_STOPPED:
		return "", fmt.Errorf("rebalance %d was stopped: %s", id, r.GetOutcome())
	case r.GetState() == clusterv1.Rebalance_STATE_PAUSED:
		return fmt.Sprintf("rebalance %d is paused", id), nil
	}
	_, made := placement.MovesMade(status)
	parts := []string{cmp.Or(made, "no moves are planned")}
	if open := state.OperationsOf(id); len(open) > 0 && targetOf(open[len(open)-1]) != 0 {
		parts = append(parts, moveText(open[len(open)-1]))
	}
	return fmt.Sprintf("rebalance %d: %s", id, cmp.Or(status.GetWaits(), strings.Join(parts, "; "))), nil
}

func stopLeft(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
	for _, o := range state.OperationsOf(answer.GetRebalanceId()) {
		return fmt.Sprintf("operation %d has not ended", o.GetOperationId()), nil
	}
	return "", nil
}
