package controller

import (
	"errors"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

func answers(answer *nodev1.OperateResponse, err error) string {
	return errorText(err) + strings.Join(answer.GetSteps(), "; ")
}

func errorText(err error) string {
	for _, kind := range []error{fault.ErrUnwise, fault.ErrBadRequest, fault.ErrNotReady} {
		if errors.Is(err, kind) {
			return err.Error()
		}
	}
	if err != nil {
		return "no kind of error: " + err.Error()
	}
	return ""
}

// movesOperated returns a cluster in which groups 2, 3 and 5 have leaders, and group 4 has none.
func movesOperated() *operating {
	report := &nodev1.NodeReport{}
	for _, group := range []uint64{1, 2, 3, 5} {
		report.Replicas = append(report.Replicas, &nodev1.GroupReplica{GroupId: group, ReplicaId: 1, LeaderReplicaId: 1})
	}
	m := &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ActiveVersion: clusterv1.MaxFormat}}
	for group := range uint64(5) {
		m.Groups = append(m.Groups, &clusterv1.Group{GroupId: group + 1})
	}
	m.Ranges = []*clusterv1.Range{{RangeId: 1, GroupId: 2, Epoch: 1}, {RangeId: 2, GroupId: 3, OperationId: 7}, {RangeId: 3, GroupId: 4}}
	move := func(id uint64, state clusterv1.Operation_State) *clusterv1.Operation {
		return &clusterv1.Operation{
			OperationId: id, Kind: clusterv1.Operation_KIND_MOVE, State: state, GroupId: 2, RequestId: []byte{byte(id)},
			Before: []*clusterv1.Range{{RangeId: 9, GroupId: 2}}, After: []*clusterv1.Range{{GroupId: 3}},
		}
	}
	return &operating{
		Controller: &Controller{},
		request:    &nodev1.OperateRequest{DryRun: true, Actor: "ann", Reason: "too late", RequestId: []byte("new")},
		picture:    placement.Picture{Map: m, Nodes: map[string]placement.NodeView{"a": {Report: report}}},
		operations: []*clusterv1.Operation{
			move(7, clusterv1.Operation_STATE_RUNNING), move(6, clusterv1.Operation_STATE_MOVED), move(5, clusterv1.Operation_STATE_GIVEN_UP),
			move(4, clusterv1.Operation_STATE_DONE), move(3, clusterv1.Operation_STATE_FAILED),
			{OperationId: 2, Kind: clusterv1.Operation_KIND_SPLIT, State: clusterv1.Operation_STATE_RUNNING, GroupId: 2},
		},
	}
}

func TestMoveRangeIsChecked(t *testing.T) {
	for _, test := range []struct {
		id, group uint64
		change    func(*operating)
		want      string
	}{
		{1, 3, nil, "range 1 moves from group 2 to group 3"},
		{1, 3, func(o *operating) {
			report := o.picture.Nodes["a"].Report
			o.picture.Map.Nodes, report.Disk = []*clusterv1.Node{{NodeId: "a"}}, &nodev1.DiskReport{Level: nodev1.DiskReport_LEVEL_LOW}
			report.Replicas[2].Membership = &nodev1.Membership{Voters: map[uint64]string{1: "a"}}
		}, "refused by a check: the range would be worse off in group 3: the disk of node a is short of space"},
		{1, 9, nil, "bad request: there is no group 9"},
		{9, 3, nil, "bad request: there is no range 9"},
		{1, 1, nil, "refused by a check: group 1 is the directory"},
		{1, 2, nil, "refused by a check: range 1 is in group 2 already"},
		{2, 2, nil, "refused by a check: range 2 is in use by operation 7"},
		{1, 4, nil, "the group is not ready: group 4 has no leader"},
		{3, 2, nil, "the group is not ready: group 4 has no leader"},
		{1, 3, func(o *operating) { o.picture.Map.Cluster.ActiveVersion = clusterv1.ThirdFormat }, "run: skerry upgrade finalize"},
		// A repeated request succeeds even though the range no longer exists.
		{9, 3, func(o *operating) { o.request.DryRun, o.request.RequestId = false, []byte{6} }, "range 9 moves from group 2 to group 3"},
	} {
		o := movesOperated()
		if test.change != nil {
			test.change(o)
		}
		if got := answers(o.moveRange(t.Context(), &nodev1.MoveAction{RangeId: test.id, GroupId: test.group})); !strings.Contains(got, test.want) {
			t.Errorf("range %d to group %d: %s, want %s", test.id, test.group, got, test.want)
		}
	}
}

func TestControlOfMovesIsChecked(t *testing.T) {
	const (
		pause  = nodev1.ControlOperationAction_ACTION_PAUSE
		resume = nodev1.ControlOperationAction_ACTION_RESUME
		cancel = nodev1.ControlOperationAction_ACTION_CANCEL
	)
	for _, test := range []struct {
		id     uint64
		action nodev1.ControlOperationAction_Action
		want   string
	}{
		{7, pause, "operation 7 stops until it is resumed"},
		{7, resume, "operation 7 continues"},
		{7, cancel, "operation 7 is given up: the range stays in group 2"},
		{7, 0, "bad request: the action must be pause, resume or cancel"},
		{9, cancel, "bad request: there is no operation 9"},
		{2, cancel, "refused by a check: operation 2 is not a range move"},
		{6, cancel, "refused by a check: operation 6 cannot be stopped, because it is already committed: move the range back instead"},
		{4, pause, "it is already committed: move the range back instead"},
		{5, cancel, "operation 5 is given up"}, // cancelling twice is allowed
		{3, cancel, "operation 3 is given up"},
		{5, resume, "refused by a check: operation 5 was given up"},
	} {
		o := movesOperated()
		got := answers(o.controlOperation(t.Context(), &nodev1.ControlOperationAction{OperationId: test.id, Action: test.action}))
		if !strings.Contains(got, test.want) {
			t.Errorf("operation %d, %s: %s, want %s", test.id, test.action, got, test.want)
		}
	}
	o := movesOperated()
	if got := o.cancellation(); got != "cancelled by ann: too late" {
		t.Error(got)
	}
}
