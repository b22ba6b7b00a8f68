package cluster

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func leadersCommand() cli.Command {
	return cli.Command{
		Name: "leaders", Summary: "show the leader of each group, and the number of leaders on each node",
		Setup: showState(newLeadersView, writeLeaders),
	}
}

type leadersView struct {
	Groups []groupLeaderView `json:"groups"`
	Nodes  []nodeLeadersView `json:"nodes"`
}

type groupLeaderView struct {
	GroupID uint64 `json:"group_id"`
	// NodeID is empty if the leader is unknown.
	NodeID    string `json:"node_id"`
	ReplicaID uint64 `json:"replica_id"`
	Term      uint64 `json:"term"`
}

type nodeLeadersView struct {
	NodeID  string   `json:"node_id"`
	Leaders int      `json:"leaders"`
	Voters  int      `json:"voters"`
	Groups  []uint64 `json:"group_ids"`
}

func newLeadersView(state clusterstate.State) leadersView {
	view := leadersView{Groups: []groupLeaderView{}, Nodes: []nodeLeadersView{}}
	voters := map[string]int{}
	for _, group := range state.GetMap().GetGroups() {
		lead := state.Leader(group.GetGroupId())
		view.Groups = append(view.Groups, groupLeaderView{group.GetGroupId(), lead.Node, lead.Replica, lead.Term})
		for _, voter := range group.Voters() {
			voters[voter.GetNodeId()]++
		}
	}
	for _, node := range state.GetMap().GetNodes() {
		led := state.Led(node.GetNodeId())
		if node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED && len(led) == 0 {
			continue
		}
		view.Nodes = append(view.Nodes, nodeLeadersView{node.GetNodeId(), len(led), voters[node.GetNodeId()], append([]uint64{}, led...)})
	}
	return view
}

func writeLeaders(w io.Writer, view leadersView, state clusterstate.State) error {
	shorten := state.Shortener()
	groups := output.NewGrid("GROUP", "LEADER", "REPLICA", "TERM")
	for _, g := range view.Groups {
		if g.NodeID == "" {
			groups.Row(g.GroupID, "unknown", "", "")
			continue
		}
		groups.Row(g.GroupID, shorten(g.NodeID), g.ReplicaID, g.Term)
	}
	nodes := output.NewGrid("NODE", "LEADERS", "VOTERS")
	for _, n := range view.Nodes {
		nodes.Row(shorten(n.NodeID), n.Leaders, n.Voters)
	}
	return output.WriteAll(w, clusterLine(state), groups.Write, output.Titled("per node", nodes))
}

func leadersTransferCommand() cli.Command {
	return cli.Command{
		Name: "leaders transfer", Args: "GROUP", Summary: "transfer the leadership of a group to another node",
		Detail: "The current leader decides when to hand over. Elections and leader balancing may undo the transfer; see: skerry settings\n\n" + change.Help,
		Setup:  setUpLeadersTransfer,
	}
}

func setUpLeadersTransfer(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	to := set.String("to", "", "`NODE` the new leader, which must be a voter; by default any other voter")
	return withID("group", "skerry groups", func(ctx context.Context, std cli.Streams, group uint64) error {
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			if state.Group(group) == nil {
				return nil, fmt.Errorf("there is no group %d: see: skerry groups", group)
			}
			before, target := state.Leader(group).Node, ""
			if *to != "" {
				node, err := state.Find(*to)
				if err != nil {
					return nil, fmt.Errorf("-to: %w", err)
				}
				target = node.GetNodeId()
				onTarget := func(r *clusterv1.Replica) bool { return r.GetNodeId() == target }
				if !slices.ContainsFunc(state.Group(group).Voters(), onTarget) {
					return nil, fmt.Errorf("node %s is not a voter of group %d: see: skerry groups", target, group)
				}
			}
			return &change.Plan{
				Action: func(request *nodev1.OperateRequest) {
					request.Action = &nodev1.OperateRequest_TransferLeader{TransferLeader: &nodev1.TransferLeaderAction{GroupId: group, NodeId: target}}
				},
				Left: func(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
					now := state.Leader(group).Node
					switch {
					case now == "":
						return "no leader is known", nil
					case now == target, target == "" && (now != before || !answer.GetChanged()):
						return "", nil
					}
					return "still led by " + now, nil
				},
				Watch: "skerry leaders", InEffect: target != "" && target == before,
			}, nil
		})
	})
}

// withID returns the action of a command whose single argument is a numeric id. The first two parameters are for error
// messages: the kind of id, such as "group", and the command that lists the valid ids.
func withID(what, list string, do func(context.Context, cli.Streams, uint64) error) cli.Action {
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 {
			return flags.Usagef("give the number of one %s; see: %s", what, list)
		}
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil || id == 0 {
			return flags.Usagef("%q is not a valid %s number; see: %s", args[0], what, list)
		}
		return do(ctx, std, id)
	}
}
