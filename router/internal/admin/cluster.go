package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// operateBudget is the timeout of an operation. It leaves time for the directory to elect a leader.
	operateBudget = 10 * time.Second
	// stateBudget is how long ClusterState waits for the directory's leader. After that, the router builds the cluster state itself.
	stateBudget = 5 * time.Second
)

// Status describes the cluster. An unreachable node is listed with its error, because operators need the status of a broken cluster too.
func (s *Service) Status(ctx context.Context, request *adminv1.StatusRequest) (*adminv1.StatusResponse, error) {
	inner, cancel := context.WithTimeout(ctx, s.options.Budget)
	defer cancel()
	m, err := s.fanout.Source.Await(inner)
	if err != nil {
		return nil, s.fanout.Ended(ctx, inner, "Status", err)
	}
	response := &adminv1.StatusResponse{Version: s.options.Version, Map: m.Proto(), Probed: request.GetProbe()}
	var probing sync.WaitGroup
	if request.GetProbe() {
		probing.Go(func() { response.ServingGroups = s.probe(inner) })
	}
	response.Nodes = s.statuses(inner, m)
	probing.Wait()
	return response, nil
}

// probe returns the groups in which a linearizable read succeeds. As for a query, any replica may serve it.
func (s *Service) probe(ctx context.Context) (serving []uint64) {
	answers, _ := askGroups(ctx, s, fanout.ServingCall, nil, 0, // After an error no group is known to serve.
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.CompactionStatusResponse, error) {
			return node.CompactionStatus(ctx, &nodev1.CompactionStatusRequest{GroupId: id, Limit: 1})
		})
	for _, a := range answers {
		if a.fault == "" {
			serving = append(serving, a.group)
		}
	}
	return serving
}

// statuses returns the status of each node, in the order of the map. Removed nodes are not called, because they may be switched off.
func (s *Service) statuses(ctx context.Context, m *clusterv1.Map) []*adminv1.NodeStatus {
	removed := func(node *clusterv1.Node) bool { return node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED }
	told := everyNode(ctx, s, slices.DeleteFunc(slices.Clone(m.Proto().GetNodes()), removed), "Status",
		func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.GroupStatusResponse, error) {
			return node.GroupStatus(ctx, &nodev1.GroupStatusRequest{})
		})
	var answers []*adminv1.NodeStatus
	for _, node := range m.Proto().GetNodes() {
		if removed(node) {
			answers = append(answers, &adminv1.NodeStatus{NodeId: node.GetNodeId(), Error: "not contacted, because the node was removed from the cluster"})
			continue
		}
		a := told[0]
		told = told[1:]
		answers = append(answers, &adminv1.NodeStatus{NodeId: a.node, Replicas: a.answer.GetReplicas(), Disk: a.answer.GetDisk(), Error: a.fault})
	}
	return answers
}

// Operate asks the directory's leader to change the cluster. All attempts carry the same request id, so retrying is safe; the caller
// may supply an id of 16 bytes. Refusals keep their code and text. After UNAVAILABLE the operation may or may not have happened.
func (s *Service) Operate(ctx context.Context, request *adminv1.OperateRequest) (*adminv1.OperateResponse, error) {
	if request.GetOperation() == nil {
		return nil, status.Error(codes.InvalidArgument, "operation is required")
	}
	operation := proto.Clone(request.GetOperation()).(*nodev1.OperateRequest)
	switch len(operation.GetRequestId()) {
	case 16:
	case 0:
		operation.RequestId = make([]byte, 16)
		_, _ = rand.Read(operation.RequestId) // It never fails.
	default:
		return nil, status.Errorf(codes.InvalidArgument, "request_id has %d bytes; it must be empty or have exactly 16 bytes", len(operation.GetRequestId()))
	}
	// The operation's strings will be stored, so they must be valid UTF-8. Only the JSON encoder checks that.
	if _, err := protojson.Marshal(operation); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "the operation cannot be encoded: %v", err)
	}
	if tenant := cmp.Or(operation.GetIsolateTenant(), operation.GetMoveTenant().GetTenant()); tenant != "" {
		known, err := s.options.Tenants.GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
		if err != nil {
			return nil, err
		}
		if !known.GetStats().GetDataIngested() {
			return nil, status.Errorf(codes.InvalidArgument, "tenant %.150q has no data, so nothing was changed; see: skerry tenants", tenant)
		}
	}
	if deletion := operation.GetDeleteUntil(); deletion != nil {
		outcome, err := s.deleteUntil(ctx, deletion, operation.GetDryRun())
		return &adminv1.OperateResponse{Outcome: outcome}, err
	}
	outcome, err := askDirectory(ctx, s, fanout.OperateCall, operateBudget, nodev1.NodeServiceClient.Operate, operation)
	if err != nil {
		return nil, err
	}
	if deletion := outcome.GetRecordedDeletion(); deletion != nil && !operation.GetDryRun() {
		if err := s.repeatDeletion(ctx, deletion); err != nil {
			return nil, err
		}
		outcome.Changed = true
	}
	return &adminv1.OperateResponse{Outcome: outcome}, nil
}

// PlanRebalance asks the directory's leader for a plan that balances the groups.
func (s *Service) PlanRebalance(ctx context.Context, request *nodev1.PlanRebalanceRequest) (*nodev1.PlanRebalanceResponse, error) {
	return askDirectory(ctx, s, fanout.RebalanceCall, operateBudget, nodev1.NodeServiceClient.PlanRebalance, request)
}

// askDirectory sends a request to the directory's leader.
func askDirectory[Q, A any](ctx context.Context, s *Service, call fanout.Call, budget time.Duration,
	method func(nodev1.NodeServiceClient, context.Context, Q, ...grpc.CallOption) (A, error), request Q,
) (response A, err error) {
	ask := func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
		answer, err := method(node, ctx, request)
		return func() error { response = answer; return nil }, err
	}
	err = s.fanout.Directory(ctx, call, budget, ask)
	return response, err
}

// ClusterState describes the cluster as the directory's leader sees it. Without a leader the router builds the description from its
// map and the nodes' status, because operators need to inspect a broken cluster too.
func (s *Service) ClusterState(ctx context.Context, _ *adminv1.ClusterStateRequest) (*adminv1.ClusterStateResponse, error) {
	budget := stateBudget
	if deadline, limited := ctx.Deadline(); limited {
		// Leave half of the time for the fallback, in which the router asks each node for its status.
		budget = min(budget, time.Until(deadline)/2)
	}
	request := &nodev1.ClusterStateRequest{}
	state, err := askDirectory(ctx, s, fanout.StateCall, budget, nodev1.NodeServiceClient.ClusterState, request)
	m := s.fanout.Source.Map()
	if err == nil {
		return &adminv1.ClusterStateResponse{State: state}, nil
	}
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated:
		return nil, err
	}
	if m == nil || ctx.Err() != nil {
		return nil, err
	}
	if s.options.RouterFault != nil {
		// If another cluster has replaced ours, return an error. A description built without the directory would list all nodes as
		// lost, and wrongly advise a recovery.
		if err := s.options.RouterFault(); err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
	}
	return &adminv1.ClusterStateResponse{State: s.withoutDirectory(ctx, m, err)}, nil
}

// withoutDirectory describes the cluster from the map and the nodes' responses.
func (s *Service) withoutDirectory(ctx context.Context, m *clusterv1.Map, cause error) *nodev1.ClusterStateResponse {
	statuses := s.statuses(ctx, m)
	state := &nodev1.ClusterStateResponse{Map: m.Proto(), Findings: doctor.WithoutDirectory(m, statuses, nodeclient.AsStatus(cause).Message())}
	for i, node := range m.Proto().GetNodes() {
		answer := statuses[i]
		liveness := &nodev1.NodeLiveness{NodeId: node.GetNodeId(), Alive: answer.GetError() == "", SilentFor: -1}
		if liveness.Alive {
			liveness.Report = &nodev1.NodeReport{Node: node, Replicas: answer.GetReplicas(), MapVersion: m.Version(), Disk: answer.GetDisk()}
		}
		state.Nodes = append(state.Nodes, liveness)
	}
	return state
}

// DescribePlacement returns one page of a list that says over how many shards each dataset is spread. The directory's leader limits the
// page size.
func (s *Service) DescribePlacement(ctx context.Context, request *adminv1.DescribePlacementRequest) (*adminv1.DescribePlacementResponse, error) {
	page := request.GetPage()
	if page == nil {
		return nil, status.Error(codes.InvalidArgument, "page is required")
	}
	response, err := askDirectory(ctx, s, fanout.PlacementCall, stateBudget, nodev1.NodeServiceClient.DescribePlacement, page)
	if err != nil {
		return nil, err
	}
	return &adminv1.DescribePlacementResponse{Page: response}, nil
}
