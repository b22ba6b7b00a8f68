package cluster

import (
	"fmt"
	"io"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func operationsCommand() cli.Command {
	return cli.Command{
		Name: "operations", Summary: "list splits, merges and moves, and what the cluster does next",
		Advises: true,
		Detail: `Lists the running and recently ended operations, newest first. Then it shows the progress of
moves and what they are waiting for. Finally it shows the steps that the directory group's leader
plans, and the steps that are blocked, with the reason.
`,
		Setup: showState(newOperationsView, writeOperations, client.FormatCSV),
	}
}

type operationsView struct {
	Operations []operationView `json:"operations"`
	Plan       []string        `json:"plan"`
}

type operationView struct {
	ID        uint64      `json:"operation_id"`
	Kind      string      `json:"kind"`
	State     string      `json:"state"`
	GroupID   uint64      `json:"group_id"`
	Before    []rangeView `json:"before"`
	After     []rangeView `json:"after"`
	Actor     string      `json:"actor"`
	Reason    string      `json:"reason"`
	Error     string      `json:"error,omitempty"`
	StartedAt string      `json:"started_at"`
	EndedAt   string      `json:"ended_at,omitempty"`
	// The following fields are set only for moves.
	ToGroupID uint64            `json:"to_group_id,omitempty"`
	Kept      []rangeView       `json:"kept,omitempty"`
	Paused    bool              `json:"paused,omitempty"`
	Progress  *moveProgressView `json:"progress,omitempty"`
}

func newOperationsView(state clusterstate.State) operationsView {
	view := operationsView{Operations: []operationView{}, Plan: append([]string{}, state.GetPlan()...)}
	for _, o := range state.GetOperations() {
		view.Operations = append(view.Operations, operationView{
			ID: o.GetOperationId(), Kind: output.EnumName(o.GetKind().String(), "KIND_"), State: output.EnumName(o.GetState().String(), "STATE_"),
			GroupID: o.GetGroupId(), Before: rangeViews(o.GetBefore()), After: rangeViews(o.GetAfter()),
			Actor: o.GetActor(), Reason: o.GetReason(), Error: o.GetError(), StartedAt: output.Moment(o.GetStartedAt()), EndedAt: output.Moment(o.GetEndedAt()),
			ToGroupID: targetOf(o), Kept: rangeViews(o.GetKept()), Paused: o.GetPaused(), Progress: newMoveProgressView(o.GetProgress()),
		})
	}
	return view
}

func rangeViews(ranges []*clusterv1.Range) []rangeView {
	views := []rangeView{}
	for _, r := range ranges {
		views = append(views, newRangeView(r))
	}
	return views
}

func writeOperations(w io.Writer, view operationsView, state clusterstate.State) error {
	table := output.NewGrid("OPERATION", "KIND", "STATE", "GROUP", "BEFORE", "AFTER", "STARTED", "TOOK", "ACTOR", "REASON", "ERROR")
	for i, o := range view.Operations {
		record := state.GetOperations()[i]
		took := ""
		if record.GetEndedAt() != 0 {
			took = output.Roughly(time.Duration(max(0, record.GetEndedAt()-record.GetStartedAt()))).String()
		}
		started := output.Moment(record.GetStartedAt() / int64(time.Second) * int64(time.Second))
		group := any(o.GroupID)
		if o.ToGroupID != 0 {
			group = fmt.Sprintf("%d to %d", o.GroupID, o.ToGroupID)
		}
		stage := findings.OperationState(record)
		table.Row(o.ID, o.Kind, stage, group, spans(o.Before), spans(o.After), started, took, output.OneLine(o.Actor), output.OneLine(o.Reason),
			output.OneLine(findings.OperationError(record)))
	}
	list := table.Write
	if len(table.Rows) == 0 && !output.WantsCSV(w) {
		list = output.Text("operations: none\n")
	}
	return output.WriteAll(w, clusterLine(state), list, output.Text(movesText(state.GetOperations())),
		output.Text(output.Plan("\n", view.Plan, "")))
}
