package cluster

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// measureTimeout is how long the command waits for the nodes to measure their load.
	measureTimeout = 5 * time.Minute
	hindered       = "nothing can move now, because some groups cannot take part in moves: see the plan's notes, and skerry doctor"
	noMoves        = "no move would make the groups much more even"
)

func rebalancePlanCommand() cli.Command {
	return cli.Command{
		Name: "rebalance plan", Summary: "show what would even out the groups, and why",
		Advises: true,
		Detail: `Nothing is changed. LOAD estimates the CPU cores that writes and queries used in the last minute.
INDEX estimates the bytes that a move would copy. Skew is the highest load or size of any group,
divided by the mean of all groups, so 1 is perfectly even.
`,
		Setup: func(set *flag.FlagSet) cli.Action {
			c, goal := client.Flags(set), goalFlags(set)
			return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
				ask := &change.Asker{Context: ctx, Client: c, Conn: conn}
				plan, err := askPlan(ask, std, goal)
				if err != nil {
					return err
				}
				view, last := describePlan(ask, plan), noMoves
				if !plan.Empty() {
					last = "to carry out this plan: " + shell.Command("rebalance start -plan ?", view.ID)
				} else if plan.GetHindered() {
					last = hindered
				}
				return client.Show(std, c, view, func(w io.Writer) error {
					return output.WriteAll(w, view.write, output.Text(last+"\n"))
				}, nil)
			})
		},
	}
}

func goalFlags(set *flag.FlagSet) *clusterv1.RebalanceGoal {
	goal := &clusterv1.RebalanceGoal{}
	set.Func("streams.groups", "`N` number of groups that share the streams from now on (default: the setting stream-groups)",
		clustersettings.Flag("stream-groups", &goal.StreamGroups))
	return goal
}

// askPlan polls the cluster until the load has been measured and a plan is available.
func askPlan(ask *change.Asker, std cli.Streams, goal *clusterv1.RebalanceGoal) (*nodev1.RebalancePlan, error) {
	progress := cli.ProgressLine{Std: std, Told: time.Now(), Lines: output.ImportLineInterval}
	defer progress.Clear()
	for began, pause := time.Now(), change.FirstPollInterval; ; pause = min(2*pause, change.MaxPollInterval) {
		answer, err := client.Call(ask.Context, ask.Client, adminv1.NewAdminServiceClient(ask.Conn).PlanRebalance, &nodev1.PlanRebalanceRequest{Goal: goal})
		if err != nil || answer.GetPlan() != nil {
			return answer.GetPlan(), err
		}
		if time.Since(began) > measureTimeout {
			return nil, fmt.Errorf("the load was not measured within %s: %s; see: skerry doctor", measureTimeout, answer.GetWaits())
		}
		progress.Write("measuring: " + answer.GetWaits())
		if !retry.Pause(ask.Context, pause) {
			return nil, client.ErrInterrupted
		}
	}
}

// planView describes a rebalance plan. The order of its fields is part of the JSON output format.
type planView struct {
	// ID is empty if there is nothing to do.
	ID     string            `json:"plan_id"`
	Moves  []plannedMoveView `json:"moves"`
	Groups []groupLoadView   `json:"groups"`
	Before skewView          `json:"skew_before"`
	After  skewView          `json:"skew_after"`
	Notes  []string          `json:"notes"`
	// Created has the ids that new groups will get. Removed has the groups that will be removed.
	Created []uint64 `json:"created_group_ids"`
	Removed []uint64 `json:"removed_group_ids"`
	// These fields count the groups that receive segments, before and after the rebalance.
	StreamGroupsBefore uint32 `json:"stream_groups_before"`
	StreamGroupsAfter  uint32 `json:"stream_groups_after"`
}

type plannedMoveView struct {
	Space      string  `json:"keyspace"`
	First      string  `json:"first"`
	Last       string  `json:"last"`
	From       uint64  `json:"from_group_id"`
	To         uint64  `json:"to_group_id"`
	Blocks     uint64  `json:"blocks"`
	Bytes      uint64  `json:"index_bytes"`
	Processors float64 `json:"processors"`
	Why        string  `json:"why"`
	// Stage is set only for a rebalance that is unfinished or was stopped.
	Stage string `json:"stage,omitempty"`
	// Tenants names the largest tenants of a move that has not started, if they could be counted.
	Tenants []string `json:"largest_tenants,omitempty"`
}

type groupLoadView struct {
	ID     uint64   `json:"group_id"`
	Before loadView `json:"before"`
	After  loadView `json:"after"`
}

type loadView struct {
	Adds       float64 `json:"adds_per_second"`
	AddedBytes float64 `json:"added_bytes_per_second"`
	Queries    float64 `json:"queries_per_second"`
	Processors float64 `json:"processors"`
	Blocks     uint64  `json:"blocks"`
	Bytes      uint64  `json:"index_bytes"`
}

type skewView struct {
	Load float64 `json:"load"`
	Size float64 `json:"size"`
}

func newSkewView(s *nodev1.Skew) skewView { return skewView{s.GetLoad(), s.GetSize()} }

func newLoadView(l *nodev1.Load) loadView {
	return loadView{l.GetAdds(), l.GetAddedBytes(), l.GetQueries(), l.Processors(), l.GetBlocks(), l.GetBytes()}
}

func newPlannedMoveViews(moves []*clusterv1.PlannedMove) []plannedMoveView {
	views := []plannedMoveView{}
	for _, m := range moves {
		views = append(views, plannedMoveView{
			Space: output.EnumName(m.GetKeyspace().String(), "KEYSPACE_"), First: fmt.Sprintf("%016x", m.GetLo()), Last: fmt.Sprintf("%016x", m.GetHi()-1),
			From: m.GetFromGroup(), To: m.GetToGroup(), Blocks: m.GetBlocks(), Bytes: m.GetBytes(), Processors: m.GetProcessors(), Why: m.GetWhy(),
		})
	}
	return views
}

func newPlanView(plan *nodev1.RebalancePlan) planView {
	view := planView{
		ID: plan.GetId(), Moves: newPlannedMoveViews(plan.GetMoves()), Groups: []groupLoadView{},
		Before: newSkewView(plan.GetBefore()), After: newSkewView(plan.GetAfter()), Notes: append([]string{}, plan.GetNotes()...),
		Created: append([]uint64{}, plan.GetCreatedGroups()...), Removed: append([]uint64{}, plan.GetRemovedGroups()...),
		StreamGroupsBefore: plan.GetStreamGroupsBefore(), StreamGroupsAfter: plan.GetStreamGroupsAfter(),
	}
	for _, g := range plan.GetGroups() {
		view.Groups = append(view.Groups, groupLoadView{g.GetGroupId(), newLoadView(g.GetBefore()), newLoadView(g.GetAfter())})
	}
	return view
}

// movesTable returns a table of moves. The caller supplies the title and the content of the last column.
func movesTable(moves []plannedMoveView, column string, of func(plannedMoveView) string) *output.Grid {
	table := output.NewGrid("SPACE", "POINTS", "FROM", "TO", "BLOCKS", "INDEX", "LOAD", column)
	for _, m := range moves {
		table.Row(m.Space, m.First+"-"+m.Last, m.From, m.To, output.Thousands(m.Blocks), output.Size(m.Bytes), fmt.Sprintf("%.3f", m.Processors),
			output.OneLine(of(m)))
	}
	return table
}

func (v planView) write(w io.Writer) error {
	table := output.NewGrid("GROUP", "WRITES/S", "QUERIES/S", "BLOCKS", "LOAD", "AFTER", "INDEX", "AFTER")
	for _, g := range v.Groups {
		table.Row(g.ID, fmt.Sprintf("%.0f", g.Before.Adds), fmt.Sprintf("%.0f", g.Before.Queries), output.Thousands(g.Before.Blocks),
			fmt.Sprintf("%.3f", g.Before.Processors), fmt.Sprintf("%.3f", g.After.Processors), output.Size(g.Before.Bytes), output.Size(g.After.Bytes))
	}
	if err := table.Write(w); err != nil {
		return err
	}
	text := fmt.Sprintf("\nskew of load %.2f, of size %.2f\n", v.Before.Load, v.Before.Size)
	if len(v.Moves) > 0 {
		bytes := uint64(0)
		for _, m := range v.Moves {
			bytes += m.Bytes
		}
		text = fmt.Sprintf("\n%s, %s: %s\n", output.Plural(uint64(len(v.Moves)), "move"), output.Size(bytes), v.gain())
		fmt.Fprintln(w)
		if err := movesTable(v.Moves, "WHY", func(m plannedMoveView) string { return m.Why + m.tenantsText() }).Write(w); err != nil {
			return err
		}
	}
	if len(v.Created) > 0 {
		text += "to be created: " + nodev1.GroupNames(v.Created) + "\n"
	}
	if len(v.Removed) > 0 {
		text += "to be removed: " + nodev1.GroupNames(v.Removed) + "\n"
	}
	if v.StreamGroupsBefore != v.StreamGroupsAfter {
		text += fmt.Sprintf("the number of stream groups changes from %d to %d\n", v.StreamGroupsBefore, v.StreamGroupsAfter)
	}
	for _, note := range v.Notes {
		text += "note: " + output.OneLine(note) + "\n"
	}
	_, err := io.WriteString(w, text)
	return err
}

// gain says what the plan does to the largest and the busiest of the groups that it changes. The skew would mislead:
// new groups lower the mean, so it rises even if no group gets more load.
func (v planView) gain() string {
	var before, after loadView
	for _, g := range v.Groups {
		if slices.ContainsFunc(v.Moves, func(m plannedMoveView) bool { return m.From == g.ID || m.To == g.ID }) {
			before = loadView{Bytes: max(before.Bytes, g.Before.Bytes), Processors: max(before.Processors, g.Before.Processors)}
			after = loadView{Bytes: max(after.Bytes, g.After.Bytes), Processors: max(after.Processors, g.After.Processors)}
		}
	}
	return fmt.Sprintf("of the groups involved, the largest goes from %s to %s, and the busiest from %.2f to %.2f cores",
		output.Size(before.Bytes), output.Size(after.Bytes), before.Processors, after.Processors)
}
