package statuspage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	"github.com/skerrydb/skerry/internal/findingcode"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	"github.com/skerrydb/skerry/planner/placement"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// loadSamples is the approximate number of load samples to request from each node.
	loadSamples = 512
	// busyCPU is the CPU usage above which a cluster of three nodes could not carry its load after losing one. fullDisk is the
	// usage above which a disk is nearly full.
	busyCPU, fullDisk = 0.6, 0.8
	// endedOperations limits how many finished operations are shown.
	endedOperations = 8
	// movingRefresh is the page's refresh interval in seconds while ranges move.
	movingRefresh = 2
)

type clusterView struct {
	Survey            diagnosis.Survey
	Verdict           diagnosis.Verdict
	Balance, Capacity verdict
	// MovesKnown is set if the directory's leader has responded. Only the leader knows the running moves and the state of a rebalance.
	MovesKnown bool
	Ribbons    []ribbon
	Zones      []zone
	Groups     []*groupView
	Rebalance  *rebalanceView
	Operations []operationView
}

// verdict is a one-line assessment at the top of a page, with its reason and a suggested command.
type verdict struct{ Severity, Headline, Reason, Command string }

type zone struct {
	Name  string
	Nodes []nodeView
}

type nodeView struct {
	*clusterv1.Node
	// Condition is the state that an operator has set, such as "draining". It is empty for a node that is up.
	Condition         string
	Error             string
	Replicas, Leaders int
	// CPU and Disk are the fractions in use, or negative if unknown.
	CPU, Disk float64
	DiskFree  uint64
	Activity  *nodev1.ActivityResponse
}

type groupView struct {
	ID uint64
	// Leader is empty if no node that responds leads the group.
	Leader              string
	Responding, Ranges  int
	Blocks, ObjectBytes uint64
	// Load is measured in CPUs, as estimated by the planner. Share is the group's fraction of the cluster's load.
	Load, Share float64
	Heat        heat
	// Streams is set if the group owns streams, which hold the blocks that are not compacted yet. Every query needs such a group.
	Streams bool
	// Creating is set until a new group has had its first leader.
	Creating bool
	Members  []*member
	applied  uint64
}

// member is a replica of a group.
type member struct {
	Node string
	// Applied is the replica's applied index, or 0 if the replica does not respond.
	Applied uint64
	// isNew is set for a learner, and for the replicas of a group that is being created.
	isNew bool
}

type rebalanceView struct {
	State, Waits, Outcome, Progress string
	Done, Moves                     int
}

type operationView struct {
	*clusterv1.Operation
	// Detail says why the operation has failed or waits.
	What, State, Detail, Copied string
	Running                     bool
}

func (p *Pages) cluster(ctx context.Context, f *frame) (v clusterView) {
	stateCall := monitor.Call(ctx, p.admin.ClusterState, &adminv1.ClusterStateRequest{})
	activityCall := monitor.Call(ctx, p.admin.GetActivity, &nodev1.ActivityRequest{LoadSamples: loadSamples})
	status, err := p.admin.Status(ctx, &adminv1.StatusRequest{Probe: true})
	if f.failed("The cluster cannot be shown", err) {
		return v
	}
	activity, err := activityCall()
	f.failed("The load is not known", err)
	response, err := stateCall()
	state := response.GetState()
	v.MovesKnown = leaderless(response, err) == nil
	// The compaction status is left empty, because other pages report problems with compaction.
	v.Survey = diagnosis.Survey{
		Status: status, State: state, Activity: activity, Compaction: &adminv1.CompactionStatusResponse{},
	}
	if err != nil {
		v.Survey.StateFailure = &diagnosis.Failure{Cause: monitor.ErrorText(err)}
	}
	v.Verdict = f.headline(v.Survey.Verdict(), status.GetMap())

	_, cpu := p.history.read()
	nodes := nodesOf(status, cpu, activity)
	for _, node := range nodes {
		if len(v.Zones) == 0 || v.Zones[len(v.Zones)-1].Name != node.GetZone() {
			v.Zones = append(v.Zones, zone{Name: node.GetZone()})
		}
		last := &v.Zones[len(v.Zones)-1]
		last.Nodes = append(last.Nodes, node)
	}
	v.Groups = groupsOf(status)
	data := slices.DeleteFunc(slices.Clone(v.Groups), func(g *groupView) bool { return g.ID == clusterv1.DirectoryGroup })
	v.Ribbons = drawRibbons(status.GetMap(), activity.GetNodes(), data)
	// Judge balance and capacity only while the cluster serves normally. With failed nodes or failing calls, the measured load is misleading.
	callsFail := v.Verdict.Code == findingcode.CallsFailing || v.Verdict.Unexplained
	if v.Verdict.Level == diagnosis.Good || v.Verdict.Level == diagnosis.Warning && len(v.Verdict.Nodes) == 0 && !callsFail {
		v.Balance, v.Capacity = judgeBalance(f, state, data), judgeCapacity(f, state, nodes)
	}
	v.Rebalance, v.Operations = rebalanceOf(state.GetRebalance()), operationsOf(state.GetOperations())
	if state.GetRebalance().GetRebalance().GetState() == clusterv1.Rebalance_STATE_RUNNING || len(v.Operations) > 0 && v.Operations[0].Running {
		f.Refresh = movingRefresh
	}
	return v
}

// leaderless returns an error if the cluster state did not come from the directory's leader, and so is incomplete.
func leaderless(response *adminv1.ClusterStateResponse, err error) error {
	if err != nil || response.GetState().GetLeaderNodeId() == "" {
		return errors.New("the directory group does not respond; the Overview page gives the reason")
	}
	return nil
}

func leads(r *nodev1.GroupReplica) bool {
	return r.GetLeaderReplicaId() != 0 && r.GetLeaderReplicaId() == r.GetReplicaId()
}

// nodesOf lists the nodes that were not removed, by zone and address.
func nodesOf(status *adminv1.StatusResponse, cpu map[string]float64, activity *adminv1.GetActivityResponse) (nodes []nodeView) {
	reports, replicas := map[string]*adminv1.NodeStatus{}, map[string]int{}
	for _, report := range status.GetNodes() {
		reports[report.GetNodeId()] = report
	}
	for _, group := range status.GetMap().GetGroups() {
		for _, replica := range group.GetReplicas() {
			replicas[replica.GetNodeId()]++
		}
	}
	for _, node := range status.GetMap().GetNodes() {
		if node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		report := reports[node.GetNodeId()]
		v := nodeView{Node: node, Error: report.GetError(), Replicas: replicas[node.GetNodeId()], CPU: -1, Disk: -1, DiskFree: report.GetDisk().GetFreeBytes()}
		if node.GetState() != clusterv1.NodeState_NODE_STATE_UP {
			v.Condition = enumWord(node.GetState(), "NODE_STATE_")
		}
		for _, replica := range report.GetReplicas() {
			if leads(replica) {
				v.Leaders++
			}
		}
		if used, known := cpu[node.GetNodeId()]; known && v.Error == "" {
			v.CPU = used
		}
		for _, a := range activity.GetNodes() {
			if a.GetNodeId() == node.GetNodeId() {
				v.Activity = a.GetActivity()
			}
		}
		if total := report.GetDisk().GetTotalBytes(); total > 0 {
			v.Disk = 1 - float64(v.DiskFree)/float64(total)
		}
		nodes = append(nodes, v)
	}
	slices.SortFunc(nodes, func(a, b nodeView) int {
		return cmp.Or(cmp.Compare(a.GetZone(), b.GetZone()), cmp.Compare(a.GetApiAddress(), b.GetApiAddress()))
	})
	return nodes
}

// groupsOf lists the groups. Their sizes come from the replica with the highest applied index.
func groupsOf(status *adminv1.StatusResponse) (groups []*groupView) {
	byID := map[uint64]*groupView{}
	for _, group := range status.GetMap().GetGroups() {
		v := &groupView{ID: group.GetGroupId(), Creating: group.GetState() == clusterv1.GroupState_GROUP_STATE_CREATING}
		for _, replica := range group.GetReplicas() {
			isNew := v.Creating || replica.GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_LEARNER
			v.Members = append(v.Members, &member{Node: replica.GetNodeId(), isNew: isNew})
		}
		byID[v.ID], groups = v, append(groups, v)
	}
	for _, r := range status.GetMap().GetRanges() {
		if group := byID[r.GetGroupId()]; group != nil {
			group.Ranges, group.Streams = group.Ranges+1, group.Streams || r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM
		}
	}
	for _, node := range status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			group := byID[replica.GetGroupId()]
			if group == nil || replica.GetError() != "" || replica.GetAppliedIndex() == 0 {
				continue
			}
			group.Responding++
			if leads(replica) {
				group.Leader = node.GetNodeId()
			}
			if replica.GetAppliedIndex() >= group.applied {
				group.applied, group.Blocks, group.ObjectBytes = replica.GetAppliedIndex(), replica.GetBlocks(), replica.GetObjectBytes()
			}
			for _, m := range group.Members {
				if m.Node == node.GetNodeId() {
					m.Applied = replica.GetAppliedIndex()
				}
			}
		}
	}
	return groups
}

// Starting reports whether a replica may still have applied nothing. The verdict ends that excuse, because doctor
// reports a voter that has not started within seconds.
func (v clusterView) Starting(m *member) bool {
	excused := v.Verdict.Level == diagnosis.Good || m.isNew && v.Verdict.Level != diagnosis.Critical
	return excused && !v.Survey.Silent(m.Node)
}

// Behind returns how many log entries a replica lacks, compared with the group's most advanced replica.
func (g *groupView) Behind(m *member) uint64 { return g.applied - m.Applied }

// judgeBalance advises a rebalance only if the cluster's own planner does, so that the page and skerry doctor agree.
func judgeBalance(f *frame, state *nodev1.ClusterStateResponse, groups []*groupView) verdict {
	if state.GetLeaderNodeId() == "" || len(groups) == 0 {
		return verdict{"unknown", "The balance is not known", "The directory group has no leader.", f.Command("doctor")}
	}
	busiest := slices.MaxFunc(groups, func(a, b *groupView) int { return cmp.Compare(a.Load, b.Load) })
	reason := fmt.Sprintf("The busiest group, %d, has %.1f times the mean load.", busiest.ID, busiest.Share*float64(len(groups)))
	rebalance := state.GetRebalance()
	switch {
	case rebalance.GetRebalance().GetState() == clusterv1.Rebalance_STATE_RUNNING:
		return verdict{"info", "A rebalance is running", reason, f.Command("rebalance status")}
	case rebalance.GetAdvisedMoves() > 0:
		return verdict{"warning", "The groups are uneven", fmt.Sprintf("%s %d moves would even them out.", reason, rebalance.GetAdvisedMoves()),
			f.Command("rebalance plan")}
	case busiest.Load == 0:
		return verdict{Severity: "good", Headline: "There is no load", Reason: "No group has received new blocks or queries lately."}
	case busiest.Load < lightLoad && busiest.Share*float64(len(groups)) >= warm:
		return verdict{Severity: "good", Headline: "The load is too light to rebalance", Reason: reason}
	case busiest.Heat >= heatWarm:
		return verdict{"info", "The load is uneven at the moment", reason, f.Command("rebalance plan")}
	}
	return verdict{Severity: "good", Headline: "The load is even", Reason: reason}
}

func judgeCapacity(f *frame, state *nodev1.ClusterStateResponse, nodes []nodeView) verdict {
	var cpu, disk, measured float64
	for _, node := range nodes {
		disk = max(disk, node.Disk)
		if node.CPU >= 0 {
			cpu, measured = cpu+node.CPU, measured+1
		}
	}
	cpu /= max(measured, 1)
	reason := fmt.Sprintf("The nodes use %s of their CPUs, and the fullest disk is %s full.", percent(cpu), percent(disk))
	switch {
	case disk > fullDisk:
		return verdict{"warning", "Add disk space or nodes", reason + " After adding nodes, run:", f.Command("rebalance start")}
	case slices.ContainsFunc(state.GetFindings(), limitsIngestion):
		return verdict{"warning", "Ingestion is near its limit", reason + " To see whether stream groups, nodes or cores would help, run:",
			f.Command("doctor")}
	case measured == 0:
		return verdict{Severity: "unknown", Headline: "CPU usage is not known yet",
			Reason: "CPU usage is measured every few seconds."}
	case cpu > busyCPU:
		return verdict{"warning", "Add cores or nodes", reason + " Only more cores help with small queries. After adding nodes, run:",
			f.Command("rebalance start")}
	}
	return verdict{Severity: "good", Headline: "No more nodes are needed", Reason: reason}
}

func limitsIngestion(f *nodev1.Finding) bool {
	return f.GetCode() == findingcode.GroupsTooFew || f.GetCode() == findingcode.NodesBusy
}

func rebalanceOf(status *nodev1.RebalanceStatus) *rebalanceView {
	r := status.GetRebalance()
	if r == nil {
		return nil
	}
	v := &rebalanceView{
		State: enumWord(r.GetState(), "STATE_"), Waits: cmp.Or(status.GetWaits(), status.GetSpreading()), Outcome: r.GetOutcome(), Moves: len(r.GetMoves()),
	}
	v.Done, v.Progress = placement.MovesMade(status)
	return v
}

// operationsOf returns the running operations, followed by the most recent finished ones.
func operationsOf(all []*clusterv1.Operation) []operationView {
	var running, ended []operationView
	for _, o := range all {
		v := operationView{Operation: o, Running: !o.Ended()}
		v.What = fmt.Sprintf("%s in group %d", enumWord(o.GetKind(), "KIND_"), o.GetGroupId())
		if o.GetKind() == clusterv1.Operation_KIND_MOVE && len(o.GetAfter()) > 0 {
			v.What = fmt.Sprintf("move from group %d to %d", o.GetGroupId(), o.GetAfter()[0].GetGroupId())
		}
		v.State, v.Detail = findings.OperationState(o), findings.OperationError(o)
		if !v.Running {
			ended = append(ended, v)
			continue
		}
		if !o.GetPaused() { // The pause is all that a paused move waits for.
			v.Detail = cmp.Or(v.Detail, o.GetProgress().GetWaits())
		}
		v.Copied = findings.Copied(o)
		running = append(running, v)
	}
	return append(running, ended[:min(len(ended), endedOperations)]...)
}
