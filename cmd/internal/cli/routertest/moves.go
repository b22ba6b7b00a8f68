package routertest

import (
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// LetMove activates the first data format that supports moving ranges.
func (f *Cluster) LetMove() {
	f.State.Map.Cluster.ActiveVersion = clusterv1.FeatureMoves.Format()
	for _, node := range f.State.Map.Nodes {
		node.MaxFormat = clusterv1.FeatureMoves.Format()
	}
}

// startMove starts a move. A move of range 3 always fails.
func (f *Cluster) startMove(want *nodev1.MoveAction, dryRun bool, outcome *nodev1.OperateResponse) error {
	i := slices.IndexFunc(f.State.Map.Ranges, func(r *clusterv1.Range) bool { return r.RangeId == want.GetRangeId() })
	if i < 0 {
		return status.Errorf(codes.NotFound, "there is no range %d", want.GetRangeId())
	}
	r := f.State.Map.Ranges[i]
	if r.OperationId != 0 {
		return status.Errorf(codes.FailedPrecondition, "operation %d is about to replace range %d", r.OperationId, r.RangeId)
	}
	outcome.Steps = append(outcome.Steps, fmt.Sprintf("range %d goes from group %d to group %d", r.RangeId, r.GroupId, want.GetGroupId()))
	if dryRun {
		return nil
	}
	outcome.OperationId = uint64(6 + len(f.State.Operations))
	after, kept := proto.CloneOf(r), proto.CloneOf(r)
	after.RangeId, after.Epoch, after.GroupId = r.RangeId+10, r.Epoch+1, want.GetGroupId()
	kept.RangeId, kept.Epoch = r.RangeId+20, r.Epoch+1
	o := &clusterv1.Operation{
		OperationId: outcome.OperationId, Kind: clusterv1.Operation_KIND_MOVE, State: clusterv1.Operation_STATE_RUNNING, GroupId: r.GroupId,
		Before: []*clusterv1.Range{proto.CloneOf(r)}, After: []*clusterv1.Range{after}, Kept: []*clusterv1.Range{kept},
	}
	r.OperationId = o.OperationId
	f.State.Operations = append(f.State.Operations, o)
	f.copyOn(o)
	return nil
}

// copyOn schedules the remaining steps of a move.
func (f *Cluster) copyOn(o *clusterv1.Operation) {
	f.Steps = []func(){
		func() {
			o.Progress = &clusterv1.MoveProgress{Phase: "copying", Rows: 10, Bytes: 1 << 20, TotalBytes: 4 << 20, BytesPerSecond: 1 << 20}
		},
		func() { o.Progress.Waits = "group 3 has no leader\x1b" },
		func() {
			if o.Before[0].RangeId == 3 {
				f.decide(o, "it holds too much\x1b")
			} else {
				f.decide(o, "")
			}
		},
	}
}

// decide updates the map with the outcome of a move, and schedules the end of the operation.
func (f *Cluster) decide(o *clusterv1.Operation, fault string) {
	o.State, o.Error, o.Progress = clusterv1.Operation_STATE_MOVED, fault, nil
	if fault != "" {
		o.State = clusterv1.Operation_STATE_GIVEN_UP
	}
	i := slices.IndexFunc(f.State.Map.Ranges, func(r *clusterv1.Range) bool { return r.RangeId == o.Before[0].RangeId })
	placed := proto.CloneOf(o.Placed()[0])
	placed.OperationId = o.OperationId
	f.State.Map.Ranges[i] = placed
	f.Steps = append(f.Steps, func() {}, func() {
		placed.OperationId = 0
		o.State = clusterv1.Operation_STATE_DONE
		if fault != "" {
			o.State = clusterv1.Operation_STATE_FAILED
		}
	})
}

func (f *Cluster) control(want *nodev1.ControlOperationAction, dryRun bool, outcome *nodev1.OperateResponse) error {
	i := slices.IndexFunc(f.State.Operations, func(o *clusterv1.Operation) bool { return o.OperationId == want.GetOperationId() })
	if i < 0 || f.State.Operations[i].State != clusterv1.Operation_STATE_RUNNING {
		return status.Errorf(codes.FailedPrecondition, "operation %d does not run", want.GetOperationId())
	}
	o := f.State.Operations[i]
	outcome.Steps = append(outcome.Steps, fmt.Sprintf("%s operation %d", want.GetAction(), o.OperationId))
	outcome.Changed = want.GetAction() == nodev1.ControlOperationAction_ACTION_CANCEL ||
		o.Paused != (want.GetAction() == nodev1.ControlOperationAction_ACTION_PAUSE)
	if dryRun || !outcome.Changed {
		return nil
	}
	f.Steps = nil
	switch want.GetAction() {
	case nodev1.ControlOperationAction_ACTION_PAUSE:
		o.Paused = true
	case nodev1.ControlOperationAction_ACTION_RESUME:
		o.Paused = false
		f.copyOn(o)
	default:
		f.decide(o, "cancelled by an operator")
	}
	return nil
}

// removeGroup schedules the removal of a group's ranges, and then of the group. A request with Keep cancels the removal.
func (f *Cluster) removeGroup(want *nodev1.RemoveGroupAction, dryRun bool, outcome *nodev1.OperateResponse) {
	i := slices.IndexFunc(f.State.Map.Groups, func(g *clusterv1.Group) bool { return g.GroupId == want.GetGroupId() })
	group := f.State.Map.Groups[i]
	state := clusterv1.GroupState_GROUP_STATE_LEAVING
	if want.GetKeep() {
		state = clusterv1.GroupState_GROUP_STATE_ACTIVE
	}
	outcome.Changed = group.State != state
	if dryRun || !outcome.Changed {
		return
	}
	group.State = state
	f.Steps = nil
	if want.GetKeep() {
		return
	}
	f.Steps = []func(){
		func() {},
		func() {
			f.State.Map.Ranges = slices.DeleteFunc(f.State.Map.Ranges, func(r *clusterv1.Range) bool { return r.GroupId == group.GroupId })
		},
		func() {},
		func() {
			f.State.Map.Groups = slices.DeleteFunc(f.State.Map.Groups, func(g *clusterv1.Group) bool { return g == group })
		},
	}
}
