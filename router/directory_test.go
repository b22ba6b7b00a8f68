package router

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// Operate fakes the directory. Node n2 is its leader, and the other nodes redirect callers to n2.
func (n *fakeNode) Operate(ctx context.Context, in *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	if err := n.check(ctx, fanout.OperateCall.Name, 1, in); err != nil {
		return nil, err
	}
	if n.id != "n2" {
		return nil, leaderFault("n2")
	}
	return &nodev1.OperateResponse{Changed: true}, nil
}

func (n *fakeNode) ClusterState(ctx context.Context, in *nodev1.ClusterStateRequest) (*nodev1.ClusterStateResponse, error) {
	if err := n.check(ctx, fanout.StateCall.Name, 1, in); err != nil {
		return nil, err
	}
	if n.id != "n2" {
		return nil, leaderFault("n2")
	}
	return &nodev1.ClusterStateResponse{LeaderNodeId: n.id}, nil
}

func operate(ctx context.Context, r *Router, operation *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	answer, err := r.admin.Operate(ctx, &adminv1.OperateRequest{Operation: operation})
	return answer.GetOutcome(), err
}

func TestOperationsGoToTheDirectorysLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 5)
		r := c.start(t, Options{})
		// Responses get lost, and each retry must carry the same request id.
		c.setBefore(failing(fanout.OperateCall.Name, 3, status.Error(codes.Unavailable, "connection reset")))
		for range 10 {
			outcome, err := operate(t.Context(), r, &nodev1.OperateRequest{Actor: "me"})
			if err != nil || !outcome.GetChanged() {
				t.Fatalf("got %v, %v", outcome, err)
			}
			state, err := r.admin.ClusterState(t.Context(), &adminv1.ClusterStateRequest{})
			if err != nil || state.GetState().GetLeaderNodeId() != "n2" {
				t.Fatalf("got %v, %v", state, err)
			}
			time.Sleep(2 * time.Second)
		}
		calls := c.calls(fanout.OperateCall.Name)
		if len(calls) > 9+15 {
			t.Errorf("%d calls for 10 operations", len(calls))
		}
		ids := map[string]int{}
		for _, e := range calls {
			ids[string(e.request.(*nodev1.OperateRequest).GetRequestId())]++
		}
		first := calls[0].request.(*nodev1.OperateRequest).GetRequestId()
		if len(ids) != 10 || len(first) != 16 || ids[string(first)] < 4 {
			t.Errorf("%d request ids, want one an operation, and the first repeated", len(ids))
		}
	})
}

func TestOperationsAreChecked(t *testing.T) {
	c := newFakeCluster(t, 1, 1, 3)
	r := c.start(t, Options{})
	for name, operation := range map[string]*nodev1.OperateRequest{
		"none": nil, "a short id": {RequestId: []byte("1")}, "no UTF-8": {Reason: "\xff"},
	} {
		_, err := operate(t.Context(), r, operation)
		wantCode(t, err, codes.InvalidArgument)
		if len(c.calls(fanout.OperateCall.Name)) != 0 {
			t.Errorf("%s: passed on", name)
		}
	}
	mine := bytes.Repeat([]byte("x"), 16)
	if _, err := operate(t.Context(), r, &nodev1.OperateRequest{RequestId: mine}); err != nil {
		t.Fatal(err)
	}
	if calls := c.calls(fanout.OperateCall.Name); !bytes.Equal(calls[len(calls)-1].request.(*nodev1.OperateRequest).GetRequestId(), mine) {
		t.Error("the caller's request id was not kept")
	}
	// A refusal keeps its code and text.
	c.setBefore(failing(fanout.OperateCall.Name, 100, status.Error(codes.FailedPrecondition, "group 3 would lose its quorum")))
	_, err := operate(t.Context(), r, &nodev1.OperateRequest{})
	if s := wantCode(t, err, codes.FailedPrecondition); !strings.Contains(s.Message(), "quorum") {
		t.Errorf("got %v", s)
	}
}

// A removed node is listed but not called, because its machine may be switched off.
func TestStatusDoesNotAskRemovedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 3)
		c.truth.Proto().Nodes[2].State = clusterv1.NodeState_NODE_STATE_REMOVED
		r := c.start(t, Options{})
		c.setBefore(hanging("n3"))
		start := time.Now()
		answer, err := r.admin.Status(t.Context(), &adminv1.StatusRequest{})
		if err != nil || len(answer.GetNodes()) != 3 || !strings.Contains(answer.GetNodes()[2].GetError(), "removed") {
			t.Errorf("got %v, %v", answer, err)
		}
		if took := time.Since(start); took >= 2*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

// If groups have no leader because disks are full, the cluster state reports only one problem: the finding disk-full.
func TestLeaderIsAskedSoonAfterItsProxyReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 5)
		r := c.start(t, Options{})
		back := time.Now().Add(150 * time.Millisecond)
		c.setBefore(func(e entry) error {
			if e.node == "n2" && time.Now().Before(back) {
				return status.Error(codes.Unavailable, "connection refused")
			}
			return nil
		})
		state, err := r.admin.ClusterState(t.Context(), &adminv1.ClusterStateRequest{})
		if late := time.Since(back); err != nil || state.GetState().GetLeaderNodeId() != "n2" || late > 600*time.Millisecond {
			t.Errorf("%s after the proxy's return: %v, %v", late, state, err)
		}
	})
}

func TestStateWithoutDirectoryNamesFullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 1)
		r := c.start(t, Options{})
		c.status = []*nodev1.GroupReplica{{GroupId: 2, State: nodev1.ReplicaState_REPLICA_STATE_SUSPENDED}}
		c.disk = &nodev1.DiskReport{Folder: "/data/skerry", FreeBytes: 5 << 20, TotalBytes: 1 << 30}
		c.setBefore(func(e entry) error {
			if e.call == fanout.StateCall.Name {
				return leaderFault("")
			}
			return nil
		})
		answer, err := r.admin.ClusterState(t.Context(), &adminv1.ClusterStateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		findings := answer.GetState().GetFindings()
		if len(findings) != 1 || findings[0].GetCode() != "disk-full" || findings[0].GetSubject() != "node n1" {
			t.Fatalf("found %v", findings)
		}
		if cause := findings[0].GetCause(); !strings.Contains(cause, "/data/skerry") || !strings.Contains(cause, "5.0 MiB free") {
			t.Errorf("the cause is not told: %s", cause)
		}
		if !strings.Contains(findings[0].GetConsequence(), "groups 1, 2, 3") {
			t.Errorf("what follows is not told: %s", findings[0].GetConsequence())
		}
	})
}

// Without the directory's leader, the cluster state is built from the nodes that respond, even if one node hangs.
func TestStateWithoutDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 3)
		r := c.start(t, Options{})
		leader := c.truth.Group(2).GetReplicas()[0].GetReplicaId()
		c.status = []*nodev1.GroupReplica{{GroupId: 2, ReplicaId: leader, LeaderReplicaId: leader}}
		hang := hanging("n3")
		c.setBefore(func(e entry) error {
			switch e.call {
			case fanout.StateCall.Name, fanout.OperateCall.Name:
				if e.node != "n3" {
					return leaderFault("n3")
				}
			}
			return hang(e)
		})
		start := time.Now()
		answer, err := r.admin.ClusterState(t.Context(), &adminv1.ClusterStateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 7*time.Second {
			t.Errorf("took %v", took)
		}
		found := map[string]*nodev1.Finding{}
		for _, finding := range answer.GetState().GetFindings() {
			found[finding.GetCode()+" "+finding.GetSubject()] = finding
			if finding.GetCause() == "" || finding.GetConsequence() == "" || finding.GetCommand() == "" {
				t.Errorf("incomplete: %v", finding)
			}
		}
		for _, want := range []string{"directory-unavailable group 1", "node-silent node n3", "no-quorum group 3"} {
			if found[want] == nil {
				t.Errorf("%q was not found among %v", want, answer.GetState().GetFindings())
			}
		}
		if len(found) != 3 || answer.GetState().GetFindings()[0].GetCode() != "directory-unavailable" {
			t.Errorf("found %v", answer.GetState().GetFindings())
		}
		alive := 0
		for _, node := range answer.GetState().GetNodes() {
			if node.GetAlive() {
				alive++
			}
		}
		if alive != 2 || answer.GetState().GetMap() == nil {
			t.Errorf("%d nodes alive, want two and the map", alive)
		}
		// An operation fails with UNAVAILABLE within its timeout.
		start = time.Now()
		_, err = operate(t.Context(), r, &nodev1.OperateRequest{})
		wantCode(t, err, codes.Unavailable)
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("took %v", took)
		}
		// Status still works.
		status, err := r.admin.Status(t.Context(), &adminv1.StatusRequest{})
		if err != nil || status.GetNodes()[2].GetError() == "" || status.GetNodes()[0].GetError() != "" {
			t.Errorf("got %v, %v", status, err)
		}
	})
}

// Groups that lack a leader for the same reason share one finding, which names the nodes to start.
func TestLeaderlessGroupsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3, 1, 3)
		r := c.start(t, Options{})
		c.setBefore(func(e entry) error {
			if e.node != "n1" || e.call == fanout.StateCall.Name {
				return status.Error(codes.Unavailable, "gone")
			}
			return nil
		})
		answer, err := r.admin.ClusterState(t.Context(), &adminv1.ClusterStateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		for _, f := range answer.GetState().GetFindings() {
			if f.GetCode() == "no-quorum" {
				found = append(found, f.GetSubject())
				if command := f.GetCommand(); !strings.Contains(command, "n2 (") || !strings.Contains(command, "n3 (") || strings.Contains(command, "n1 (") {
					t.Errorf("to do is %q, want what to start only", command)
				}
			}
		}
		if got := strings.Join(found, "; "); got != "groups 2, 3, 4" {
			t.Errorf("found %q", got)
		}
	})
}
