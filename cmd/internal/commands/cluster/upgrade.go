package cluster

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func upgradeStatusCommand() cli.Command {
	return cli.Command{
		Name: "upgrade status", Summary: "show the nodes' releases, and the data formats they support",
		Advises: true,
		Detail:  "Once all nodes run the new release: skerry upgrade finalize. Until then each node can be rolled back.\n",
		Setup:   showState(newUpgradeView, writeUpgrade, client.FormatCSV),
	}
}

type upgradeView struct {
	ActiveFormat uint32 `json:"active_format"`
	// CommonFormat is the highest data format that all nodes support, or 0 if there is none.
	CommonFormat uint32            `json:"common_format"`
	Nodes        []nodeUpgradeView `json:"nodes"`
}

type nodeUpgradeView struct {
	NodeID    string `json:"node_id"`
	State     string `json:"state"`
	Version   string `json:"version"`
	MinFormat uint32 `json:"min_format"`
	MaxFormat uint32 `json:"max_format"`
}

func newUpgradeView(state clusterstate.State) upgradeView {
	view := upgradeView{ActiveFormat: state.GetMap().GetCluster().GetActiveVersion(), CommonFormat: commonFormat(state), Nodes: []nodeUpgradeView{}}
	for _, node := range state.Present() {
		view.Nodes = append(view.Nodes, nodeUpgradeView{node.GetNodeId(), nodeState(node.GetState()), node.GetVersion(), node.GetMinFormat(), node.GetMaxFormat()})
	}
	return view
}

// admitted returns the nodes that may still run. A LOST node can never rejoin, so its release does not matter.
func admitted(state clusterstate.State) []*clusterv1.Node {
	return slices.DeleteFunc(state.Present(), (*clusterv1.Node).Gone)
}

// heldBack returns an error if some nodes do not support the newest data format that other nodes support.
func heldBack(state clusterstate.State) error {
	newest := uint32(0)
	for _, node := range admitted(state) {
		newest = max(newest, node.GetMaxFormat())
	}
	var steps []string
	for _, node := range admitted(state) {
		id := node.GetNodeId()
		switch {
		case node.GetMaxFormat() == newest:
		case state.Live(id).GetAlive():
			steps = append(steps, fmt.Sprintf("node %s runs release %q: restart it with the new release", id, node.GetVersion()))
		default:
			steps = append(steps, fmt.Sprintf("node %[1]s is silent, and last ran release %[2]q: start it with the new release; "+
				"if it will never come back, start a new node in its place, then: %[3]s", id, node.GetVersion(), shell.Command("replace", id)))
		}
	}
	if len(steps) == 0 {
		return nil
	}
	return fmt.Errorf("not all nodes work with data format %d: %s", newest, strings.Join(steps, "; "))
}

// commonFormat returns the highest data format that all nodes support, or 0 if there is none.
func commonFormat(state clusterstate.State) uint32 {
	lowest, highest := uint32(0), uint32(math.MaxUint32)
	nodes := admitted(state)
	for _, node := range nodes {
		lowest, highest = max(lowest, node.GetMinFormat()), min(highest, node.GetMaxFormat())
	}
	if len(nodes) == 0 || highest < lowest {
		return 0
	}
	return highest
}

func writeUpgrade(w io.Writer, v upgradeView, state clusterstate.State) error {
	shorten := state.Shortener()
	table := output.NewGrid("NODE", "STATE", "VERSION", "FORMATS")
	for _, n := range v.Nodes {
		table.Row(shorten(n.NodeID), n.State, n.Version, fmt.Sprintf("%d to %d", n.MinFormat, n.MaxFormat))
	}
	verdict := "this is the highest format that all nodes support"
	if err := heldBack(state); err != nil {
		verdict = output.OneLine(err.Error())
	} else if v.CommonFormat > v.ActiveFormat {
		verdict = fmt.Sprintf("all nodes support format %d: once you no longer need a rollback, run: skerry upgrade finalize", v.CommonFormat)
	}
	return output.WriteAll(w, table.Write, output.Textf("\nformat %d is active; %s\n", v.ActiveFormat, verdict))
}

func upgradeFinalizeCommand() cli.Command {
	return cli.Command{
		Name: "upgrade finalize", Summary: "use the newest data format that all nodes support",
		Advises: true,
		Detail: "This cannot be undone: nodes whose release does not support the format are refused from then on.\n" +
			"The command fails while any node, even an unreachable one, lacks a format that others support.\nIn that case, -force activates the newest format " +
			"that all nodes support, if that is newer than the active one.\n\n" + change.Help,
		Setup: setUpUpgradeFinalize,
	}
}

func setUpUpgradeFinalize(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			view := newUpgradeView(state)
			advances := view.CommonFormat > view.ActiveFormat
			if err := heldBack(state); err != nil && !(advances && ch.Force) {
				return nil, fmt.Errorf("nothing was changed: %w", err)
			}
			if !advances {
				return &change.Plan{Nothing: fmt.Sprintf("format %d is active, and the highest that all nodes support", view.ActiveFormat)}, nil
			}
			return &change.Plan{Action: func(request *nodev1.OperateRequest) {
				request.Action = &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: view.CommonFormat}}
			}}, nil
		})
	})
}
