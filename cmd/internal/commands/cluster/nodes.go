package cluster

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func nodesCommand() cli.Command {
	return cli.Command{
		Name: "nodes", Summary: "list the nodes, their liveness and their replicas",
		Detail: `STATE is the state that an administrator has set. ALIVE is the liveness that the directory
group's leader observes. LEADERS is the number of groups that the node leads, and DISK FREE refers
to its data directory. Removed nodes are listed only with -all, and in the JSON output.
`,
		Setup: setUpNodes,
	}
}

func setUpNodes(set *flag.FlagSet) cli.Action {
	all := set.Bool("all", false, "list removed nodes, too")
	return setUpCluster(set, func(std cli.Streams, c *client.Client, state clusterstate.State) error {
		view := newNodesView(state)
		return client.Show(std, c, view, func(w io.Writer) error { return writeNodes(w, view, state, *all) }, nil)
	}, client.FormatCSV)
}

type nodesView struct {
	ClusterID     string           `json:"cluster_id"`
	MapVersion    uint64           `json:"map_version"`
	DirectoryLead string           `json:"directory_leader_node_id"`
	Nodes         []nodeDetailView `json:"nodes"`
}

type nodeDetailView struct {
	ID          string `json:"node_id"`
	Zone        string `json:"zone"`
	State       string `json:"state"`
	StateReason string `json:"state_reason,omitempty"`
	StateSince  string `json:"state_since,omitempty"`
	Alive       bool   `json:"alive"`
	// Unheard is true if the directory's leader has just taken over, and does not know yet whether the node is alive.
	Unheard bool `json:"not_known_yet,omitempty"`
	// CutOffGroups lists the groups whose replica on this node does not respond to the group's leader.
	CutOffGroups []uint64 `json:"cut_off_groups,omitempty"`
	// SilentSeconds is the time since the node's last heartbeat, or -1 if there was none.
	SilentSeconds float64 `json:"silent_seconds"`
	Stopping      bool    `json:"stopping"`
	APIAddress    string  `json:"api_address"`
	RaftAddress   string  `json:"raft_address"`
	Version       string  `json:"version"`
	MinFormat     uint32  `json:"min_format"`
	MaxFormat     uint32  `json:"max_format"`
	Boots         uint64  `json:"boots"`
	JoinedAt      string  `json:"joined_at,omitempty"`
	MapVersion    uint64  `json:"map_version"`
	Replicas      int     `json:"replicas"`
	Leaders       int     `json:"leaders"`
	DiskFree      uint64  `json:"disk_free_bytes"`
	DiskTotal     uint64  `json:"disk_total_bytes"`
	DiskLevel     string  `json:"disk_level"`
	DiskHealth    string  `json:"disk_health"`
}

func newNodesView(state clusterstate.State) nodesView {
	view := nodesView{
		ClusterID: state.GetMap().GetCluster().GetClusterId(), MapVersion: state.GetMap().GetCluster().GetMapVersion(),
		DirectoryLead: state.GetLeaderNodeId(), Nodes: []nodeDetailView{},
	}
	for _, node := range state.GetMap().GetNodes() {
		live := state.Live(node.GetNodeId())
		report := live.GetReport()
		silent := -1.0
		if live != nil && live.GetSilentFor() >= 0 {
			silent = time.Duration(live.GetSilentFor()).Seconds()
		}
		view.Nodes = append(view.Nodes, nodeDetailView{
			ID: node.GetNodeId(), Zone: node.GetZone(), State: nodeState(node.GetState()),
			StateReason: node.GetStateReason(), StateSince: output.Moment(node.GetStateSince()),
			Alive: live.GetAlive(), Unheard: live.GetUnheard(), CutOffGroups: live.GetCutOffGroups(), SilentSeconds: silent, Stopping: report.GetStopping(),
			APIAddress: node.GetApiAddress(), RaftAddress: node.GetRaftAddress(),
			Version: node.GetVersion(), MinFormat: node.GetMinFormat(), MaxFormat: node.GetMaxFormat(),
			Boots: node.GetBoots(), JoinedAt: output.Moment(node.GetJoinedAt()), MapVersion: report.GetMapVersion(),
			Replicas: state.Replicas(node.GetNodeId()), Leaders: len(state.Led(node.GetNodeId())),
			DiskFree: report.GetDisk().GetFreeBytes(), DiskTotal: report.GetDisk().GetTotalBytes(),
			DiskLevel:  output.EnumName(report.GetDisk().GetLevel().String(), "LEVEL_"),
			DiskHealth: output.EnumName(report.GetDisk().GetHealth().String(), "HEALTH_"),
		})
	}
	slices.SortStableFunc(view.Nodes, func(a, b nodeDetailView) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.ID, b.ID))
	})
	return view
}

func nodeState(state clusterv1.NodeState) string {
	return output.EnumName(state.String(), "NODE_STATE_")
}

// cutOffText appears in the column ALIVE for a node that sends heartbeats but does not respond to Raft messages.
const cutOffText = "not by Raft"

func (n nodeDetailView) aliveText() string {
	switch {
	case n.Stopping && n.Alive:
		return "stopping"
	case len(n.CutOffGroups) > 0:
		return cutOffText
	case n.Alive:
		return "yes"
	case n.Unheard:
		return "not known yet"
	default:
		return "no"
	}
}

func (n nodeDetailView) silentText() string {
	if n.SilentSeconds < 0 {
		return "never heard"
	}
	return output.Span(time.Duration(n.SilentSeconds * float64(time.Second)))
}

func (n nodeDetailView) diskFreeText() string {
	if n.DiskTotal == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f%% (%s)", 100*float64(n.DiskFree)/float64(n.DiskTotal), output.Size(n.DiskFree))
}

// diskText lists the problems of the node's disk, or returns "good".
func (n nodeDetailView) diskText() string {
	var parts []string
	for _, part := range []struct{ is, good string }{
		{n.DiskLevel, output.EnumName(nodev1.DiskReport_LEVEL_NORMAL.String(), "LEVEL_")},
		{n.DiskHealth, output.EnumName(nodev1.DiskReport_HEALTH_GOOD.String(), "HEALTH_")},
	} {
		if part.is != part.good && part.is != "unspecified" {
			parts = append(parts, part.is)
		}
	}
	if len(parts) == 0 && n.DiskTotal > 0 {
		return "good"
	}
	return strings.Join(parts, ", ")
}

// The method why returns the reason for the node's state. It returns "" if the reason is only that the node set its own state by
// joining.
func (n nodeDetailView) why() string {
	if n.StateReason == "node "+n.ID {
		return ""
	}
	return n.StateReason
}

func writeNodes(w io.Writer, view nodesView, state clusterstate.State, all bool) error {
	shorten := state.Shortener()
	table := output.NewGrid("NODE", "ZONE", "STATE", "ALIVE", "SILENT", "API", "RAFT", "VERSION", "REPLICAS", "LEADERS", "DISK FREE", "DISK", "BOOTS", "WHY")
	for _, n := range view.Nodes {
		if n.State == nodeState(clusterv1.NodeState_NODE_STATE_REMOVED) && !all {
			continue
		}
		table.Row(shorten(n.ID), n.Zone, n.State, n.aliveText(), n.silentText(), n.APIAddress, n.RaftAddress, n.Version,
			n.Replicas, n.Leaders, n.diskFreeText(), n.diskText(), n.Boots, output.OneLine(n.why()))
	}
	return output.WriteAll(w, clusterLine(state), table.Write)
}

// clusterLine returns a function that writes the header line: the cluster's id, the map version, and the source of the state.
func clusterLine(state clusterstate.State) func(io.Writer) error {
	who := "by the router alone: the directory group does not answer, see: skerry doctor"
	if state.Whole() {
		who = "by node " + output.Printable(state.Shortener()(state.GetLeaderNodeId()))
	}
	cluster := state.GetMap().GetCluster()
	return output.Textf("cluster %s, map version %d, as seen %s\n\n",
		output.Printable(cluster.GetClusterId()), cluster.GetMapVersion(), who)
}
