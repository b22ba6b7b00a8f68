package cluster

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func groupsCommand() cli.Command {
	return cli.Command{
		Name: "groups", Summary: "list the Raft groups, their replicas and leaders",
		Advises: true,
		Detail: `Group 1 is the directory group. Voters, learners (which do not vote yet) and leaving replicas
are shown by node id. LAG is the number of log entries that the slowest live voter has not applied
yet.
`,
		Setup: showState(newGroupsView, writeGroups, client.FormatCSV),
	}
}

type groupsView struct {
	Groups []raftGroupView `json:"groups"`
}

type raftGroupView struct {
	ID    uint64 `json:"group_id"`
	State string `json:"state"`
	// Leader is empty if the leader is unknown.
	Leader   string             `json:"leader_node_id"`
	Term     uint64             `json:"term"`
	Applied  uint64             `json:"applied_index"`
	Lag      uint64             `json:"lag"`
	Blocks   uint64             `json:"blocks"`
	Bytes    uint64             `json:"object_bytes"`
	Replicas []groupReplicaView `json:"replicas"`
	Ranges   []rangeView        `json:"ranges"`
	// Tenant is the isolated tenant for which the group is reserved.
	Tenant string `json:"tenant,omitempty"`
}

type groupReplicaView struct {
	ReplicaID uint64 `json:"replica_id"`
	NodeID    string `json:"node_id"`
	Role      string `json:"role"`
	// Reported is true if the node is alive and has reported this replica.
	Reported bool   `json:"reported"`
	State    string `json:"state"`
	Applied  uint64 `json:"applied_index"`
	Error    string `json:"error,omitempty"`
}

func newGroupsView(state clusterstate.State) groupsView {
	view := groupsView{Groups: []raftGroupView{}}
	for _, group := range state.GetMap().GetGroups() {
		view.Groups = append(view.Groups, newRaftGroupView(state, group))
	}
	return view
}

func newRaftGroupView(state clusterstate.State, group *clusterv1.Group) raftGroupView {
	lead := state.Leader(group.GetGroupId())
	view := raftGroupView{
		ID: group.GetGroupId(), State: output.EnumName(group.GetState().String(), "GROUP_STATE_"),
		Leader: lead.Node, Term: lead.Term, Replicas: []groupReplicaView{}, Ranges: []rangeView{}, Tenant: group.GetTenant(),
	}
	slowest := uint64(math.MaxUint64)
	for _, replica := range group.GetReplicas() {
		r := groupReplicaView{
			ReplicaID: replica.GetReplicaId(), NodeID: replica.GetNodeId(),
			Role: output.EnumName(replica.GetRole().String(), "REPLICA_ROLE_"), State: "unknown",
		}
		if report := state.Report(replica.GetNodeId(), group.GetGroupId()); report != nil {
			r.Reported, r.Applied, r.Error = true, report.GetAppliedIndex(), report.GetError()
			r.State = output.EnumName(report.GetState().String(), "REPLICA_STATE_")
			if r.Error == "" && slices.Contains(state.Live(r.NodeID).GetCutOffGroups(), view.ID) {
				r.Error = "the replica does not respond to its leader"
			}
			if replica.GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_VOTER {
				slowest = min(slowest, r.Applied)
			}
			if r.Applied >= view.Applied {
				view.Applied, view.Blocks, view.Bytes = r.Applied, report.GetBlocks(), report.GetObjectBytes()
			}
		}
		view.Replicas = append(view.Replicas, r)
	}
	if slowest < view.Applied {
		view.Lag = view.Applied - slowest
	}
	for _, r := range state.GetMap().GetRanges() {
		if r.GetGroupId() == view.ID {
			view.Ranges = append(view.Ranges, newRangeView(r))
		}
	}
	return view
}

func writeGroups(w io.Writer, view groupsView, state clusterstate.State) error {
	shorten := state.Shortener()
	table := output.NewGrid("GROUP", "STATE", "VOTERS", "LEARNERS", "LEAVING", "LEADER", "TERM", "APPLIED", "LAG", "BLOCKS", "SIZE", "RANGES", "ERROR")
	for _, g := range view.Groups {
		ranges := owned(g.ID, g.Ranges)
		if g.Tenant != "" {
			ranges = fmt.Sprintf("reserved for tenant %q", g.Tenant)
		}
		table.Row(g.ID, g.State, g.nodes("voter", shorten), g.nodes("learner", shorten), g.nodes("leaving", shorten), shorten(g.Leader),
			g.Term, g.Applied, g.Lag, output.Count(g.Blocks), output.Bytes(g.Bytes), ranges, g.faults(shorten))
	}
	return output.WriteAll(w, clusterLine(state), table.Write)
}

func (g raftGroupView) nodes(role string, shorten func(string) string) string {
	var all []string
	for _, r := range g.Replicas {
		if r.Role == role {
			all = append(all, shorten(r.NodeID))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func (g raftGroupView) faults(shorten func(string) string) string {
	var all []string
	for _, r := range g.Replicas {
		if r.Error != "" {
			all = append(all, output.OneLine(shorten(r.NodeID)+": "+r.Error))
		}
	}
	return strings.Join(all, "\n")
}

func groupsCreateCommand() cli.Command {
	return cli.Command{
		Name: "groups create", Summary: "create groups, and with -fill rebalance ranges onto them",
		Advises: true,
		Detail: `The directory group chooses the nodes. With -fill a rebalance follows: see skerry rebalance status.
Without -fill the groups stay empty until you run skerry rebalance start or skerry ranges move.

` + change.Help,
		Setup: setUpGroupsCreate,
	}
}

func setUpGroupsCreate(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	count := set.Uint("count", 1, "`N` number of groups to create")
	fill := set.Bool("fill", false, "move ranges to the new groups to even out the load")
	goal := goalFlags(set)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		if *count < 1 || *count > 1000 {
			return flags.Usagef("-count is %d: want 1 to 1000", *count)
		}
		if !*fill && goal.GetStreamGroups() > 0 {
			return flags.Usagef("-streams.groups requires -fill")
		}
		return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
			if *fill {
				return planFill(ask, uint32(*count), goal)
			}
			return &change.Plan{
				Action: func(request *nodev1.OperateRequest) {
					request.Action = &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: uint32(*count)}}
				},
				Left:  groupsNotActive,
				Watch: "skerry groups",
			}, nil
		})
	})
}

func groupsNotActive(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
	waiting := uint64(0)
	for _, id := range answer.GetGroupIds() {
		if state.Group(id).GetState() != clusterv1.GroupState_GROUP_STATE_ACTIVE {
			waiting++
		}
	}
	if waiting == 0 {
		return "", nil
	}
	return fmt.Sprintf("%s not active yet", output.Plural(waiting, "group")), nil
}
