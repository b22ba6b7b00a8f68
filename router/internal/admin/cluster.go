package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// Elections of the directory included.
	operateBudget = 10 * time.Second
	// After that the cluster is described without the directory.
	stateBudget = 5 * time.Second
)

// Status describes the cluster. A node that cannot be asked is listed with the
// reason: an operator looks at a broken cluster, too.
func (s *Service) Status(ctx context.Context, _ *adminv1.StatusRequest) (*adminv1.StatusResponse, error) {
	inner, cancel := context.WithTimeout(ctx, s.options.Budget)
	defer cancel()
	m, err := s.fanout.Source.Await(inner)
	if err != nil {
		return nil, s.fanout.Ended(ctx, inner, "Status", err)
	}
	return &adminv1.StatusResponse{Version: s.options.Version, Map: m.Proto(), Nodes: s.statuses(inner, m)}, nil
}

// statuses asks the nodes of a map, and answers in the map's order. Who was removed may be
// switched off, and is not waited for.
func (s *Service) statuses(ctx context.Context, m *clusterv1.Map) []*adminv1.NodeStatus {
	removed := func(node *clusterv1.Node) bool { return node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED }
	told := everyNode(ctx, s, slices.DeleteFunc(slices.Clone(m.Proto().GetNodes()), removed), "Status",
		func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.GroupStatusResponse, error) {
			return node.GroupStatus(ctx, &nodev1.GroupStatusRequest{})
		})
	var answers []*adminv1.NodeStatus
	for _, node := range m.Proto().GetNodes() {
		if removed(node) {
			answers = append(answers, &adminv1.NodeStatus{NodeId: node.GetNodeId(), Error: "not asked: it was removed from the cluster"})
			continue
		}
		a := told[0]
		told = told[1:]
		answers = append(answers, &adminv1.NodeStatus{NodeId: a.node, Replicas: a.answer.GetReplicas(), Disk: a.answer.GetDisk(), Error: a.fault})
	}
	return answers
}

// Operate has the directory's leader change the cluster. All attempts carry one
// request id, the caller's if it has one of 16 bytes: so a repeat is safe. Refusals
// are passed on with code and text. UNAVAILABLE leaves open what was done.
func (s *Service) Operate(ctx context.Context, request *adminv1.OperateRequest) (*adminv1.OperateResponse, error) {
	if request.GetOperation() == nil {
		return nil, status.Error(codes.InvalidArgument, "operation is required")
	}
	operation := proto.Clone(request.GetOperation()).(*nodev1.OperateRequest)
	switch len(operation.GetRequestId()) {
	case 16:
	case 0:
		operation.RequestId = make([]byte, 16)
		if _, err := rand.Read(operation.RequestId); err != nil {
			return nil, status.Errorf(codes.Internal, "make a request id: %v", err)
		}
	default:
		return nil, status.Errorf(codes.InvalidArgument, "request_id has %d bytes; leave it out, or give 16", len(operation.GetRequestId()))
	}
	// The codec did not check that texts are UTF-8, and they will be stored.
	if _, err := proto.Marshal(operation); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "the operation cannot be passed on: %v", err)
	}
	outcome := &nodev1.OperateResponse{}
	err := s.fanout.Directory(ctx, fanout.OperateCall, operateBudget, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
		answer, err := node.Operate(ctx, operation)
		return func() error { outcome = answer; return nil }, err
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.OperateResponse{Outcome: outcome}, nil
}

// PlanRebalance asks the directory's leader what would even out the groups.
func (s *Service) PlanRebalance(ctx context.Context, request *nodev1.PlanRebalanceRequest) (*nodev1.PlanRebalanceResponse, error) {
	var response *nodev1.PlanRebalanceResponse
	err := s.fanout.Directory(ctx, fanout.RebalanceCall, operateBudget, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
		answer, err := node.PlanRebalance(ctx, request)
		return func() error { response = answer; return nil }, err
	})
	return response, err
}

// ClusterState describes the cluster as the directory's leader sees it. If there
// is none the router says what it knows itself: an operator looks at a broken
// cluster, too.
func (s *Service) ClusterState(ctx context.Context, _ *adminv1.ClusterStateRequest) (*adminv1.ClusterStateResponse, error) {
	response := &adminv1.ClusterStateResponse{}
	budget := stateBudget
	if deadline, limited := ctx.Deadline(); limited {
		// Asking the nodes takes time, too.
		budget = min(budget, time.Until(deadline)/2)
	}
	err := s.fanout.Directory(ctx, fanout.StateCall, budget, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
		answer, err := node.ClusterState(ctx, &nodev1.ClusterStateRequest{})
		return func() error { response.State = answer; return nil }, err
	})
	m := s.fanout.Source.Map()
	if err == nil {
		return response, nil
	}
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated:
		return nil, err
	}
	if m == nil || ctx.Err() != nil {
		return nil, err
	}
	if s.options.RouterFault != nil {
		// The nodes would look lost, and the advice would be to recover a cluster that has been replaced.
		if err := s.options.RouterFault(); err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
	}
	response.State = s.withoutDirectory(ctx, m, err)
	return response, nil
}

// withoutDirectory is what the map and the nodes say.
func (s *Service) withoutDirectory(ctx context.Context, m *clusterv1.Map, cause error) *nodev1.ClusterStateResponse {
	statuses := s.statuses(ctx, m)
	state := &nodev1.ClusterStateResponse{Map: m.Proto()}
	alive, full, led := map[string]bool{}, map[string]bool{}, map[uint64]bool{}
	disks := map[string]*nodev1.DiskReport{}
	var silent []*nodev1.Finding
	for i, node := range m.Proto().GetNodes() {
		answer, id := statuses[i], node.GetNodeId()
		alive[id] = answer.GetError() == ""
		liveness := &nodev1.NodeLiveness{NodeId: id, Alive: alive[id], SilentFor: -1}
		if alive[id] {
			liveness.Report = &nodev1.NodeReport{Node: node, Replicas: answer.GetReplicas(), MapVersion: m.Version(), Disk: answer.GetDisk()}
		} else if node.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
			silent = append(silent, &nodev1.Finding{
				Severity: nodev1.Finding_SEVERITY_WARNING, Code: "node-silent", Subject: "node " + id,
				Cause:       "the router cannot reach it at " + whereIs(node) + ": " + answer.GetError(),
				Consequence: "its replicas count as lost as long as it is silent",
				Command:     "start the node again, or mend its network",
			})
		}
		if slices.ContainsFunc(answer.GetReplicas(), suspended) {
			full[id], disks[id] = true, answer.GetDisk()
		}
		for _, replica := range answer.GetReplicas() {
			led[replica.GetGroupId()] = led[replica.GetGroupId()] || replica.GetLeaderReplicaId() != 0
		}
		state.Nodes = append(state.Nodes, liveness)
	}
	halted := map[string][]uint64{}
	leaderless := map[string]*nodev1.Finding{} // of groups on the same nodes, which fail for one reason
	lost := map[string][]uint64{}
	for _, group := range m.Proto().GetGroups() {
		id := group.GetGroupId()
		nodes := haltedByDisks(group, alive, full)
		for _, node := range nodes {
			halted[node] = append(halted[node], id)
		}
		switch {
		case len(nodes) > 0:
		case id == clusterv1.DirectoryGroup:
			state.Findings = append(state.Findings, directoryFinding(m, alive, full, cause))
		case !led[id]:
			up, remedy := members(m, group, alive, full)
			cause := fmt.Sprintf("no replica that answers knows a leader; %d of %d nodes answer", up, len(group.GetReplicas()))
			key := cause + remedy
			if leaderless[key] == nil {
				leaderless[key] = &nodev1.Finding{
					Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-quorum", Cause: cause,
					Consequence: "writes to these ranges and reads of them fail", Command: remedy,
				}
				state.Findings = append(state.Findings, leaderless[key])
			}
			lost[key] = append(lost[key], id)
			leaderless[key].Subject = nodev1.GroupNames(lost[key])
		}
	}
	for _, node := range slices.Sorted(maps.Keys(full)) {
		state.Findings = append(state.Findings, disks[node].FullFinding(node, halted[node]))
	}
	state.Findings = append(state.Findings, silent...)
	return state
}

// haltedByDisks names the nodes of a group that has no quorum, but would have one if they
// had space on their disks.
func haltedByDisks(group *clusterv1.Group, alive, full map[string]bool) []string {
	voters, running := group.Voters(), 0
	var stopped []string
	for _, voter := range voters {
		switch id := voter.GetNodeId(); {
		case full[id]:
			stopped = append(stopped, id)
		case alive[id]:
			running++
		}
	}
	if quorum := len(voters)/2 + 1; running >= quorum || running+len(stopped) < quorum {
		return nil
	}
	return stopped
}

// suspended tells a replica that waits for space on its node's disk.
func suspended(replica *nodev1.GroupReplica) bool {
	return replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_SUSPENDED
}

func directoryFinding(m *clusterv1.Map, alive, full map[string]bool, cause error) *nodev1.Finding {
	group := m.Group(clusterv1.DirectoryGroup)
	up, remedy := members(m, group, alive, full)
	remedy += recovery(m, alive)
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "directory-unavailable", Subject: fmt.Sprintf("group %d", clusterv1.DirectoryGroup),
		Cause: fmt.Sprintf("the directory's leader does not answer (%s); %d of its %d nodes do", nodeclient.AsStatus(cause).Message(), up, len(group.GetReplicas())),
		Consequence: fmt.Sprintf("groups that have a majority serve on with the map as it is, version %d; nodes, groups and ranges cannot change, and lost replicas are not made anew",
			m.Version()),
		Command: remedy,
	}
}

// recovery returns the advice for a directory whose missing voters never come back. It is empty while a majority of the
// voters answers, because the recover command refuses then.
func recovery(m *clusterv1.Map, alive map[string]bool) string {
	voters, answering := m.Group(clusterv1.DirectoryGroup).Voters(), 0
	for _, voter := range voters {
		if alive[voter.GetNodeId()] {
			answering++
		}
	}
	if 2*answering > len(voters) {
		return ""
	}
	for _, node := range m.Proto().GetNodes() {
		if alive[node.GetNodeId()] && !node.Gone() {
			return "; if they are lost for good: skerry recover -from " + node.GetApiAddress()
		}
	}
	return "; if all nodes are lost for good, start new ones, and restore a backup: skerry init -nodes HOST:PORT,... -restore BACKUP"
}

// members counts the nodes of a group that live, and says what to do about the others.
func members(m *clusterv1.Map, group *clusterv1.Group, alive, full map[string]bool) (up int, remedy string) {
	var down, filled, well []string
	for _, replica := range group.GetReplicas() {
		id := replica.GetNodeId()
		place := id + " (" + whereIs(m.Node(id)) + ")"
		switch {
		case !alive[id]:
			down = append(down, place)
			continue
		case full[id]:
			filled = append(filled, place)
		default:
			well = append(well, place)
		}
		up++
	}
	slices.Sort(down) // groups on the same nodes are told together
	slices.Sort(filled)
	slices.Sort(well)
	var steps []string
	if len(down) > 0 {
		steps = append(steps, "start the nodes that do not answer: "+strings.Join(down, ", "))
	}
	if len(filled) > 0 {
		steps = append(steps, "free space on the full disks of "+strings.Join(filled, ", "))
	}
	if len(steps) == 0 {
		return up, "all its nodes answer: if this lasts, look at their logs, and at the network between them: " + strings.Join(well, ", ")
	}
	return up, strings.Join(steps, "; ")
}

// whereIs is a node's address, for people: it has none while another node is at its last one.
func whereIs(node *clusterv1.Node) string {
	if address := node.GetApiAddress(); address != "" {
		return address
	}
	return "an unknown address"
}

// DescribePlacement has the directory's leader tell over how many shards datasets are
// to be spread. It bounds the page itself.
func (s *Service) DescribePlacement(ctx context.Context, request *adminv1.DescribePlacementRequest) (*adminv1.DescribePlacementResponse, error) {
	page := request.GetPage()
	if page == nil {
		return nil, status.Error(codes.InvalidArgument, "page is required")
	}
	response := &adminv1.DescribePlacementResponse{}
	err := s.fanout.Directory(ctx, fanout.PlacementCall, stateBudget, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
		answer, err := node.DescribePlacement(ctx, page)
		return func() error { response.Page = answer; return nil }, err
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}
