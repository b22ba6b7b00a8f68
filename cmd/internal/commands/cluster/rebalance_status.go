package cluster

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/planner/placement"
)

func rebalanceStatusCommand() cli.Command {
	return cli.Command{
		Name: "rebalance status", Summary: "show how even the groups are, and the progress of a rebalance",
		Advises: true,
		Setup: func(set *flag.FlagSet) cli.Action {
			return setUpCluster(set, func(std cli.Streams, c *client.Client, state clusterstate.State) error {
				if !state.Whole() {
					return errors.New("the directory group does not answer: see: skerry doctor")
				}
				view := newBalanceView(state)
				return client.Show(std, c, view, func(w io.Writer) error { return view.write(w, state) }, nil)
			})
		},
	}
}

// balanceView is the output of skerry rebalance status. The order of its fields is part of the JSON output format.
type balanceView struct {
	Mode string `json:"mode"`
	// Skew is null if the load has not been measured.
	Skew    *skewView `json:"skew"`
	Advised uint32    `json:"advised_moves"`
	Waits   string    `json:"waits"`
	// Rebalance is the most recent rebalance, or null if there was none.
	Rebalance *rebalanceView `json:"rebalance"`
}

type rebalanceView struct {
	ID             uint32            `json:"rebalance_id"`
	State          string            `json:"state"`
	Automatic      bool              `json:"automatic"`
	Reason         string            `json:"reason"`
	Outcome        string            `json:"outcome"`
	StartedAt      string            `json:"started_at"`
	EndedAt        string            `json:"ended_at"`
	BytesPerSecond uint64            `json:"bytes_per_second"`
	MovesAtOnce    uint32            `json:"moves_at_once"`
	Moves          []plannedMoveView `json:"moves"`
}

func newBalanceView(state clusterstate.State) balanceView {
	status, settings := state.GetRebalance(), state.GetMap().GetCluster().GetSettings()
	view := balanceView{Mode: settings.GetRebalance().Word(), Advised: status.GetAdvisedMoves(), Waits: status.GetWaits()}
	if status.GetSkew() != nil {
		view.Skew = new(newSkewView(status.GetSkew()))
	}
	r := status.GetRebalance()
	if r == nil {
		return view
	}
	view.Rebalance = &rebalanceView{
		ID: r.GetId(), State: output.EnumName(r.GetState().String(), "STATE_"), Automatic: r.GetAutomatic(), Reason: r.GetReason(), Outcome: r.GetOutcome(),
		StartedAt: output.Moment(r.GetStartedAt()), EndedAt: output.Moment(r.GetEndedAt()), Moves: newPlannedMoveViews(r.GetMoves()),
		BytesPerSecond: cmp.Or(r.GetBytesPerSecond(), settings.RebalanceRateOrDefault()), MovesAtOnce: cmp.Or(r.GetMovesAtOnce(), settings.RebalanceMovesOrDefault()),
	}
	for i := range min(len(status.GetStages()), len(r.GetMoves())) {
		view.Rebalance.Moves[i].Stage = output.EnumName(status.GetStages()[i].String(), "STAGE_")
	}
	return view
}

func (v balanceView) write(w io.Writer, state clusterstate.State) error {
	text, r, open := "rebalance="+v.Mode, v.Rebalance, state.GetRebalance().GetRebalance().Open()
	if v.Skew != nil {
		text += fmt.Sprintf("; skew of load %.2f, of size %.2f", v.Skew.Load, v.Skew.Size)
	}
	if v.Advised > 0 {
		text += fmt.Sprintf("\nadvised: %s; see: skerry rebalance plan", output.Plural(uint64(v.Advised), "move"))
	}
	switch {
	case r == nil:
		text += "\nthere was no rebalance yet"
	case open:
		text += fmt.Sprintf("\nrebalance %d is %s: %s/s at most, ranges move %d at a time\nbegun %s: %s", r.ID, r.State, output.Size(r.BytesPerSecond),
			r.MovesAtOnce, r.StartedAt, output.OneLine(r.Reason))
	default:
		text += fmt.Sprintf("\nrebalance %d is %s\nbegun %s: %s\nended %s: %s", r.ID, r.State, r.StartedAt, output.OneLine(r.Reason), r.EndedAt,
			output.OneLine(r.Outcome))
	}
	if _, made := placement.MovesMade(state.GetRebalance()); made != "" {
		text += "\n" + made
	}
	if v.Waits != "" {
		text += "\nwaiting: " + output.OneLine(v.Waits)
	}
	if _, err := fmt.Fprintln(w, text); err != nil || !open || len(r.Moves) == 0 {
		return err
	}
	table := movesTable(r.Moves, "STAGE", func(m plannedMoveView) string { return m.Stage })
	return output.WriteAll(w, output.Text("\n"), table.Write, output.Text(movesText(state.OperationsOf(r.ID))))
}
