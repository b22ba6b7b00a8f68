package shardgroup_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// tryAsk sends a call to the running nodes in turn, until one of them does not answer that it is unavailable.
func tryAsk[A any](cl *cluster, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (answer A, err error) {
	cl.t.Helper()
	ctx, cancel := context.WithTimeout(cl.t.Context(), wait.Patience)
	defer cancel()
	wait.For(cl.t, "a leader's answer", func() bool {
		return slices.ContainsFunc(cl.seeds(), func(node nodev1.NodeServiceClient) bool {
			answer, err = call(ctx, node)
			return status.Code(err) != codes.Unavailable
		})
	})
	return answer, err
}

// ask is like tryAsk, but expects the call to succeed.
func ask[A any](cl *cluster, call func(context.Context, nodev1.NodeServiceClient) (A, error)) A {
	cl.t.Helper()
	answer, err := tryAsk(cl, call)
	if err != nil {
		cl.t.Fatal(err)
	}
	return answer
}

// retried repeats a call for as long as it fails with a retryable error.
func retried[A any](t testing.TB, call func() (A, error)) A {
	t.Helper()
	var answer A
	wait.For(t, "an answer", func() bool {
		var err error
		if answer, err = call(); err != nil && status.Code(err) != codes.Unavailable {
			t.Fatal(err)
		}
		return err == nil
	})
	return answer
}

// rangeMapSoon is like rangeMap, but retries while the directory elects a leader.
func rangeMapSoon(t testing.TB, node *shardgroup.Node) *clusterv1.Map {
	t.Helper()
	response := retried(t, func() (*nodev1.RangeMapResponse, error) {
		return node.Service().RangeMap(t.Context(), &nodev1.RangeMapRequest{})
	})
	m, err := clusterv1.NewMap(response.GetMap())
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// state waits for a leader of the directory, and returns its view of the cluster. The result is never nil.
func (cl *cluster) state() (state *nodev1.ClusterStateResponse) {
	cl.t.Helper()
	wait.For(cl.t, "the cluster's state", func() bool {
		return slices.ContainsFunc(cl.running(), func(node *shardgroup.Node) bool {
			ctx, cancel := context.WithTimeout(cl.t.Context(), time.Second)
			defer cancel()
			var err error
			state, err = node.Service().ClusterState(ctx, &nodev1.ClusterStateRequest{})
			return err == nil
		})
	})
	return state
}

// operate sends an operator's request to the directory's leader.
func (cl *cluster) operate(request *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	cl.t.Helper()
	if request.RequestId == nil {
		id := uuid.New()
		request.RequestId = id[:]
	}
	return tryAsk(cl, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.OperateResponse, error) {
		return node.Operate(ctx, request)
	})
}

// do runs an operator's request, and expects it to succeed.
func (cl *cluster) do(request *nodev1.OperateRequest) *nodev1.OperateResponse {
	cl.t.Helper()
	answer, err := cl.operate(request)
	if err != nil {
		cl.t.Fatal(err)
	}
	return answer
}

// settings changes the cluster's settings.
func (cl *cluster) settings(settings *clusterv1.Settings) {
	cl.t.Helper()
	if _, err := cl.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{
		ChangeSettings: &raftlogv1.ChangeSettings{Settings: settings}}}); err != nil {
		cl.t.Fatal(err)
	}
}

// awaitOn waits until each group has exactly three voters, on the given nodes.
func (cl *cluster) awaitOn(ids ...string) {
	cl.t.Helper()
	wait.For(cl.t, "the replicas to be on other nodes", func() bool {
		m := cl.state().GetMap()
		for _, group := range m.GetGroups() {
			if len(group.GetReplicas()) != len(ids) || len(group.Voters()) != len(ids) {
				return false
			}
			for _, id := range ids {
				if group.ReplicaOn(id) == nil {
					return false
				}
			}
		}
		return true
	})
}

func (cl *cluster) setState(nodeID string, state clusterv1.NodeState) {
	cl.t.Helper()
	_, err := cl.operate(&nodev1.OperateRequest{Force: true, Action: &nodev1.OperateRequest_SetNodeState{
		SetNodeState: &raftlogv1.SetNodeState{NodeId: nodeID, State: state}}})
	if err != nil {
		cl.t.Fatal(err)
	}
}

// awaitVoters waits until each group has the given number of voters and no other members.
func (cl *cluster) awaitVoters(want int) *clusterv1.RangeMap {
	cl.t.Helper()
	var m *clusterv1.RangeMap
	wait.For(cl.t, fmt.Sprintf("%d voters in each group", want), func() bool {
		m = cl.state().GetMap()
		for _, group := range m.GetGroups() {
			if len(group.GetReplicas()) != want || len(group.Voters()) != want {
				return false
			}
		}
		return true
	})
	return m
}

func (cl *cluster) ranges() *clusterv1.Map {
	cl.t.Helper()
	m, err := clusterv1.NewMap(cl.state().GetMap())
	if err != nil {
		cl.t.Fatal(err)
	}
	return m
}

// move starts to move a range, and returns the operation's id.
func (cl *cluster) move(r *clusterv1.Range, group uint64) uint64 {
	cl.t.Helper()
	return cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: r.GetRangeId(),
		GroupId: group}}}).GetOperationId()
}

func (cl *cluster) control(operation uint64, action nodev1.ControlOperationAction_Action) {
	cl.t.Helper()
	cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ControlOperation{
		ControlOperation: &nodev1.ControlOperationAction{OperationId: operation, Action: action}}})
}

// operation returns the directory's record of an operation.
func (cl *cluster) operation(id uint64) *clusterv1.Operation {
	cl.t.Helper()
	operations := cl.state().GetOperations()
	i := slices.IndexFunc(operations, func(op *clusterv1.Operation) bool { return op.GetOperationId() == id })
	if i < 0 {
		cl.t.Fatalf("operation %d is not known", id)
	}
	return operations[i]
}

// ended waits for an operation to end, and checks its final state.
func (cl *cluster) ended(id uint64, want clusterv1.Operation_State) {
	cl.t.Helper()
	var op *clusterv1.Operation
	wait.For(cl.t, fmt.Sprint("the end of operation ", id), func() bool {
		op = cl.operation(id)
		return op.Ended()
	})
	if op.GetState() != want {
		cl.t.Errorf("the operation has ended as %v", op)
	}
}
