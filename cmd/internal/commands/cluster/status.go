package cluster

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/cli/survey"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func statusCommand() cli.Command {
	return cli.Command{
		Name: "status", Summary: "show the cluster's nodes, groups and ranges",
		Advises: true,
		Detail: `Starts with a summary: how many nodes and replicas work, and the five most urgent
warnings. It checks less than skerry doctor, and warnings do not change the exit code.

The router queries every node, and asks the directory group's leader which nodes are alive. The
command also works when the directory group has no leader. Range bounds in the tenant and stream
keyspaces are shortened to four digits, and ~ marks omitted digits. The JSON output has the full
values.
`,
		Setup: setUpStatus,
	}
}

func setUpStatus(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		seen := make(chan livenessView, 1)
		go func() { seen <- seeCluster(ctx, c, conn) }()
		answer, err := client.Call(ctx, c, adminv1.NewAdminServiceClient(conn).Status, &adminv1.StatusRequest{})
		if err != nil {
			return err
		}
		view := newStatusView(answer)
		live := <-seen
		view.addLiveness(live)
		found := diagnosis.Survey{Router: c.Addr, Status: answer, State: live.ClusterStateResponse, StateFailure: live.failure}
		return client.Show(std, c, view, func(w io.Writer) error { return writeStatus(w, view, found) }, nil)
	})
}

// livenessTimeout limits the wait for the directory. It is short, because people run status when the cluster is broken.
const livenessTimeout = 3 * time.Second

// livenessView is the cluster's state as the directory's leader sees it. If that leader did not respond, it is the state as the
// router sees it, and the field fault says why.
type livenessView struct {
	clusterstate.State
	fault   string
	failure *diagnosis.Failure
}

func seeCluster(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface) livenessView {
	hasty := *c
	hasty.Timeout = min(c.Timeout, livenessTimeout)
	state, err := clusterstate.Ask(ctx, &hasty, conn)
	var failed *client.Error
	switch {
	case err == nil && !state.Whole():
		return livenessView{State: state, fault: "its leader is unreachable; nodes count as alive if the router can reach them"}
	case err == nil:
		return livenessView{State: state}
	case errors.As(err, &failed):
		return livenessView{fault: failed.Short(), failure: survey.FailureOf(err)}
	}
	return livenessView{fault: err.Error()}
}

// The summary shows at most summaryFindings findings, so that it fits 24 lines of 80 columns.
const summaryFindings = 5

// summary says whether anything needs attention, and where. It uses only the two responses that the tables need, so that status
// stays fast in an outage.
func (v statusView) summary(found diagnosis.Survey) string {
	var text strings.Builder
	fmt.Fprintf(&text, "cluster %s, map version %d, router version %s\n\n",
		output.Printable(v.ClusterID), v.MapVersion, output.Printable(v.Version))
	if v.Incomplete {
		fmt.Fprintf(&text, "%s\n\n", operation.IncompleteText)
	}
	if v.DirectoryError != "" {
		fmt.Fprintf(&text, "the directory group does not answer: %s\n\n", output.OneLine(v.DirectoryError))
	}
	present := slices.DeleteFunc(slices.Clone(v.Nodes), func(n nodeView) bool { return n.State == "removed" })
	responding := slices.DeleteFunc(slices.Clone(present), func(n nodeView) bool { return n.Error != "" })
	running := slices.DeleteFunc(slices.Clone(v.Replicas), func(r replicaView) bool { return r.Error != "" })
	fmt.Fprintf(&text, "%d of %d nodes respond; %d of %d replicas run, in %s\n", len(responding), len(present),
		len(running), len(v.Replicas), output.Plural(uint64(len(found.Status.GetMap().GetGroups())), "group"))
	warnings := slices.DeleteFunc(diagnosis.Fold(found.Findings()), func(f *nodev1.Finding) bool {
		return f.GetSeverity() < nodev1.Finding_SEVERITY_WARNING
	})
	slices.SortStableFunc(warnings, diagnosis.CompareFindings)
	for _, f := range warnings[:min(len(warnings), summaryFindings)] {
		title := strings.TrimPrefix(f.Severity.String(), "SEVERITY_") + ": " + f.Subject + ": " + f.Code
		fmt.Fprintln(&text, output.Printable(findings.Readable(found.Status.GetMap())(title)))
	}
	advice := "for causes and remedies"
	if more := len(warnings) - summaryFindings; more > 0 {
		advice = fmt.Sprintf("for %d more, and %s", more, advice)
	} else if len(warnings) == 0 && v.DirectoryError == "" {
		advice = "no warnings; to check calls, compaction and the bucket too"
	}
	return text.String() + advice + ": skerry doctor\n\n"
}

func writeStatus(w io.Writer, view statusView, found diagnosis.Survey) error {
	nodes := output.NewGrid("NODE", "ZONE", "STATE", "ALIVE", "API", "RAFT", "ERROR")
	for _, n := range view.Nodes {
		nodes.Row(n.ID, n.Zone, n.State, n.aliveText(), n.APIAddress, n.RaftAddress, output.OneLine(n.Error))
	}
	replicas := output.NewGrid("GROUP", "NODE", "REPLICA", "LEADER", "TERM", "APPLIED", "BLOCKS", "SIZE", "RANGES", "ERROR")
	for _, r := range view.Replicas {
		if !r.Reported {
			replicas.Row(r.GroupID, output.Short(r.NodeID), r.ReplicaID, "", "", "", "", "", "", output.OneLine(r.Error))
			continue
		}
		replicas.Row(r.GroupID, output.Short(r.NodeID), r.ReplicaID, r.leadership(), r.Term, r.AppliedIndex,
			r.Blocks, output.Size(r.ObjectBytes), owned(r.GroupID, r.Ranges), output.OneLine(r.Error))
	}
	return output.WriteAll(w, output.Text(view.summary(found)), nodes.Write, output.Text("\n"), replicas.Write)
}

// statusView is the output of skerry status. The order of its fields is part of the JSON output format. It lists every replica
// that is either in the map or reported by a node.
type statusView struct {
	Version    string `json:"version"`
	ClusterID  string `json:"cluster_id"`
	MapVersion uint64 `json:"map_version"`
	// Incomplete is set after a restore, until the index has caught up with the bucket.
	Incomplete bool `json:"incomplete,omitempty"`
	// DirectoryError is set if the directory did not report which nodes are alive.
	DirectoryError string        `json:"directory_error,omitempty"`
	Nodes          []nodeView    `json:"nodes"`
	Replicas       []replicaView `json:"replicas"`
}

type nodeView struct {
	ID    string `json:"node_id"`
	Zone  string `json:"zone"`
	State string `json:"state"`
	// Alive is omitted if the node's liveness is unknown.
	Alive       *bool  `json:"alive,omitempty"`
	APIAddress  string `json:"api_address"`
	RaftAddress string `json:"raft_address"`
	Error       string `json:"error,omitempty"`
	// CutOffGroups lists the groups whose replica on this node does not respond to the group's leader.
	CutOffGroups []uint64 `json:"cut_off_groups,omitempty"`
}

type replicaView struct {
	GroupID         uint64      `json:"group_id"`
	NodeID          string      `json:"node_id"`
	ReplicaID       uint64      `json:"replica_id"`
	Reported        bool        `json:"reported"`
	LeaderReplicaID uint64      `json:"leader_replica_id"`
	Term            uint64      `json:"term"`
	LeaderEpoch     uint64      `json:"leader_epoch"`
	AppliedIndex    uint64      `json:"applied_index"`
	LogTime         string      `json:"log_time"`
	Blocks          uint64      `json:"blocks"`
	ObjectBytes     uint64      `json:"object_bytes"`
	Ranges          []rangeView `json:"ranges"`
	Error           string      `json:"error,omitempty"`
}

type rangeView struct {
	ID       uint64 `json:"range_id"`
	Keyspace string `json:"keyspace"`
	Lo       string `json:"lo"`
	// Hi is exclusive. "0000000000000000" means the end of the keyspace.
	Hi    string `json:"hi"`
	Epoch uint64 `json:"epoch"`
}

func newStatusView(status *adminv1.StatusResponse) statusView {
	view := statusView{
		Version:    status.GetVersion(),
		ClusterID:  status.GetMap().GetCluster().GetClusterId(),
		MapVersion: status.GetMap().GetCluster().GetMapVersion(),
		Incomplete: status.GetMap().GetCluster().GetRestoration().Open(),
		Nodes:      []nodeView{},
		Replicas:   []replicaView{},
	}
	reports := map[string]*adminv1.NodeStatus{}
	for _, report := range status.GetNodes() {
		reports[report.GetNodeId()] = report
	}
	view.addNodes(status, reports)
	view.addReplicas(status, reports)
	return view
}

func (v *statusView) addNodes(status *adminv1.StatusResponse, reports map[string]*adminv1.NodeStatus) {
	known := map[string]bool{}
	for _, node := range status.GetMap().GetNodes() {
		known[node.GetNodeId()] = true
		view := nodeView{
			ID:          node.GetNodeId(),
			Zone:        node.GetZone(),
			State:       output.EnumName(node.GetState().String(), "NODE_STATE_"),
			APIAddress:  node.GetApiAddress(),
			RaftAddress: node.GetRaftAddress(),
			Error:       "not asked",
		}
		if report := reports[node.GetNodeId()]; report != nil {
			view.Error = report.GetError()
		}
		if node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED {
			view.Error = "" // a removed node is expected to be unreachable
		}
		v.Nodes = append(v.Nodes, view)
	}
	for _, report := range status.GetNodes() {
		if !known[report.GetNodeId()] {
			v.Nodes = append(v.Nodes, nodeView{ID: report.GetNodeId(), State: "not in the map", Error: report.GetError()})
		}
	}
}

// addLiveness marks each node as alive or not, if that is known.
func (v *statusView) addLiveness(seen livenessView) {
	v.DirectoryError = seen.fault
	for i := range v.Nodes {
		if live := seen.Live(v.Nodes[i].ID); live != nil && !live.GetUnheard() {
			v.Nodes[i].Alive, v.Nodes[i].CutOffGroups = new(live.GetAlive()), live.GetCutOffGroups()
		}
	}
}

func (n nodeView) aliveText() string {
	switch {
	case n.Alive == nil:
		return ""
	case len(n.CutOffGroups) > 0:
		return cutOffText
	case *n.Alive:
		return "yes"
	default:
		return "no"
	}
}

type replicaKey struct {
	node  string
	group uint64
}

func (v *statusView) addReplicas(status *adminv1.StatusResponse, reports map[string]*adminv1.NodeStatus) {
	reported := map[replicaKey]bool{}
	for _, node := range status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			reported[replicaKey{node.GetNodeId(), replica.GetGroupId()}] = true
			v.Replicas = append(v.Replicas, newReplicaView(node.GetNodeId(), replica))
		}
	}
	for _, group := range status.GetMap().GetGroups() {
		for _, replica := range group.GetReplicas() {
			if reported[replicaKey{replica.GetNodeId(), group.GetGroupId()}] {
				continue
			}
			fault := "not reported by its node"
			if reports[replica.GetNodeId()].GetError() != "" {
				fault = "the node could not be asked"
			}
			v.Replicas = append(v.Replicas, replicaView{
				GroupID: group.GetGroupId(), NodeID: replica.GetNodeId(), ReplicaID: replica.GetReplicaId(),
				Ranges: []rangeView{}, Error: fault,
			})
		}
	}
	slices.SortStableFunc(v.Replicas, func(a, b replicaView) int {
		return cmp.Or(cmp.Compare(a.GroupID, b.GroupID), cmp.Compare(a.ReplicaID, b.ReplicaID))
	})
}

func newReplicaView(node string, replica *nodev1.GroupReplica) replicaView {
	return replicaView{
		GroupID:         replica.GetGroupId(),
		NodeID:          node,
		ReplicaID:       replica.GetReplicaId(),
		Reported:        true,
		LeaderReplicaID: replica.GetLeaderReplicaId(),
		Term:            replica.GetTerm(),
		LeaderEpoch:     replica.GetLeaderEpoch(),
		AppliedIndex:    replica.GetAppliedIndex(),
		LogTime:         time.Unix(0, replica.GetLogTime()).UTC().Format(time.RFC3339Nano),
		Blocks:          replica.GetBlocks(),
		ObjectBytes:     replica.GetObjectBytes(),
		Ranges:          rangeViews(replica.GetRanges()),
		Error:           replica.GetError(),
	}
}

func newRangeView(r *clusterv1.Range) rangeView {
	return rangeView{
		ID:       r.GetRangeId(),
		Keyspace: output.EnumName(r.GetKeyspace().String(), "KEYSPACE_"),
		Lo:       fmt.Sprintf("%016x", r.GetLo()),
		Hi:       fmt.Sprintf("%016x", r.GetHi()),
		Epoch:    r.GetEpoch(),
	}
}

func (r replicaView) leadership() string {
	switch r.LeaderReplicaID {
	case 0:
		return "unknown"
	case r.ReplicaID:
		return "yes"
	default:
		return "no"
	}
}

// owned describes a group's content for a narrow column: "directory group", or ranges such as "tenant 4000-8000".
func owned(group uint64, ranges []rangeView) string {
	if group == clusterv1.DirectoryGroup {
		return "directory group"
	}
	return spans(ranges)
}

func spans(ranges []rangeView) string {
	var texts []string
	for _, r := range ranges {
		end := "end"
		if strings.Trim(r.Hi, "0") != "" {
			end = shortPoint(r.Hi)
		}
		texts = append(texts, r.Keyspace+" "+shortPoint(r.Lo)+"-"+end)
	}
	return strings.Join(texts, "\n")
}

func shortPoint(digits string) string {
	const shown = 4
	if strings.Trim(digits[shown:], "0") == "" {
		return digits[:shown]
	}
	return digits[:shown] + "~"
}
