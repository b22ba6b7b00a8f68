package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/moves"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// replicaTimeout is how long a replica may take to respond before the next replica is tried.
const replicaTimeout = stepTimeout / 2

// ask sends a step of the move to a group. If leftovers of an ended move block the step, it removes them and sends the step again.
func (m *mover) ask(ctx context.Context, group uint64, step raftlogv1.MoveStep_Step) error {
	outcome, refusal := m.send(ctx, group, step, m.operation)
	if refusal == nil || outcome.GetObstacle() == 0 {
		return refusal
	}
	if free, err := m.makeWay(ctx, group, outcome); !free {
		return errors.Join(refusal, err)
	}
	_, err := m.send(ctx, group, step, m.operation)
	return err
}

// makeWay removes the data of an ended move that made a group refuse a step. It reports whether all of that data is gone.
func (m *mover) makeWay(ctx context.Context, group uint64, outcome *raftlogv1.MoveOutcome) (free bool, err error) {
	left, err := m.leftover(group, outcome)
	if left == nil || err != nil {
		return false, err
	}
	if _, err := m.send(ctx, group, raftlogv1.MoveStep_STEP_LEAVE, left); err != nil {
		return false, err
	}
	more, err := m.purge(ctx, group, left)
	return !more && err == nil, err
}

// leftover returns the other move that blocked a step in the given group, if that move has ended and the group does not own its range. Otherwise it returns
// nil.
func (m *mover) leftover(group uint64, outcome *raftlogv1.MoveOutcome) (*clusterv1.Operation, error) {
	picture, operations, err := m.look()
	if err != nil {
		return nil, err
	}
	id := outcome.GetObstacle()
	if i := slices.IndexFunc(operations, func(op *clusterv1.Operation) bool { return op.GetOperationId() == id }); i >= 0 {
		op := operations[i]
		if _, other := sides(op); !op.Ended() || other != group {
			return nil, nil
		}
		return op, nil
	}
	if id >= picture.Map.GetCluster().GetNextOperationId() {
		return nil, nil
	}
	// The directory has already dropped the move's record, so take the ranges from the group's response.
	op := &clusterv1.Operation{OperationId: id}
	if known := outcome.GetMove(); known.GetOperationId() == id {
		op.Before, op.After = []*clusterv1.Range{known.GetBefore()}, []*clusterv1.Range{known.GetAfter()}
	}
	return op, nil
}

// purge removes the data that a group still holds of a range that it does not own. It reports whether data remains because time ran out.
func (m *mover) purge(ctx context.Context, group uint64, operation *clusterv1.Operation) (more bool, err error) {
	for began := time.Now(); time.Since(began) < copyTimeout; {
		sent := time.Now()
		outcome, err := m.send(ctx, group, raftlogv1.MoveStep_STEP_PURGE, operation)
		if err != nil || !outcome.GetMore() {
			return false, err
		}
		picture, _, err := m.look()
		if err != nil {
			return false, err
		}
		loops.Pause(ctx, moves.Pace{Rest: m.rest(picture, group)}.After(time.Since(sent), 0))
	}
	return true, nil
}

// send sends a step to a group's leader, and tries the other replicas if the leader does not respond. If the group refuses the step,
// send returns both the outcome and an error.
func (m *mover) send(ctx context.Context, group uint64, step raftlogv1.MoveStep_Step, operation *clusterv1.Operation) (*raftlogv1.MoveOutcome, error) {
	picture, _, err := m.look()
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(picture.Map.GetGroups(), func(g *clusterv1.Group) bool { return g.GetGroupId() == group }) {
		return &raftlogv1.MoveOutcome{}, nil // the group was replaced after losing its majority, and its successor has no state of the move
	}
	request := &nodev1.StepMoveRequest{GroupId: group, Step: &raftlogv1.MoveStep{
		Step: step, OperationId: operation.GetOperationId(),
		Before: one(operation.GetBefore()), After: one(operation.GetAfter()), Kept: one(operation.GetKept()),
	}}
	err = fmt.Errorf("%w: no live node has a replica of group %d", fault.ErrNotReady, group)
	for _, nodeID := range replicasOf(picture, group, m.aliveWithin) {
		var answer *nodev1.StepMoveResponse
		if answer, err = m.sendTo(ctx, nodeID, request); err == nil {
			if answer.GetRefusal() != "" {
				err = fmt.Errorf("%w: %s", fault.ErrRefused, answer.GetRefusal())
			}
			return answer.GetOutcome(), err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

func (m *mover) sendTo(ctx context.Context, nodeID string, request *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	client, err := m.node(nodeID)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, raft.Stretch(replicaTimeout, m.rtt))
	defer cancel()
	answer, err := client.StepMove(ctx, request)
	if err != nil {
		return nil, fmt.Errorf("group %d, %s: %w", request.GetGroupId(), request.GetStep().GetStep(), err)
	}
	return answer, nil
}

// one returns the first range, or nil if there is none.
func one(ranges []*clusterv1.Range) *clusterv1.Range {
	if len(ranges) == 0 {
		return nil
	}
	return ranges[0]
}

// replicasOf returns the live nodes that run a replica of a group, with the leader's node first.
func replicasOf(p placement.Picture, group uint64, aliveWithin time.Duration) []string {
	var nodes []string
	for id, view := range p.Nodes {
		if p.Now.Sub(view.LastHeard) <= aliveWithin && slices.ContainsFunc(view.Report.GetReplicas(), func(r *nodev1.GroupReplica) bool {
			return r.GetGroupId() == group && r.GetState() == nodev1.ReplicaState_REPLICA_STATE_RUNNING
		}) {
			nodes = append(nodes, id)
		}
	}
	slices.Sort(nodes)
	if i := slices.Index(nodes, leaderOf(p, group)); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	return nodes
}
