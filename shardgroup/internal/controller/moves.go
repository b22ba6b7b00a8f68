package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

const (
	// copyTimeout limits one call that copies a range, or one step that removes its leftovers. The step is then scheduled again.
	copyTimeout = 10 * time.Second
	// copySlice is the intended duration of one copy call. After each call the progress is updated and the pace is adjusted.
	copySlice = time.Second
)

// move launches the next step of a move, unless a step is already in flight.
func (c *Controller) move(ctx context.Context, picture placement.Picture, all []*clusterv1.Operation, operation *clusterv1.Operation) {
	_, rate := recorded(picture, all).Pace(operation)
	m := &mover{
		operation: operation, bytesPerSecond: rate, ledger: c.ledger, look: c.picture, node: c.node,
		aliveWithin: c.placement().AliveWithin, rtt: c.options.RTT,
		change: func(ctx context.Context, change *raftlogv1.DirectoryChange) (bool, error) {
			_, changed, err := Change(ctx, c.group, raft.NewRequestID(), change)
			return changed, err
		},
		ended: func(op *clusterv1.Operation) {
			c.options.Moves.WithLabelValues(strings.ToLower(strings.TrimPrefix(op.GetState().String(), "STATE_"))).Inc()
		},
	}
	due, ok := m.next()
	if !ok {
		return
	}
	c.launch(ctx, due.pace, due.work, leaderOf(picture, due.group), func(ctx context.Context) bool {
		err := due.take(ctx)
		first := m.ledger.took(operation, err)
		id := fmt.Sprint(operation.GetOperationId())
		if err == nil && !m.urgent && operation.GetState() == clusterv1.Operation_STATE_RUNNING {
			if m.waits != "" { // log only if the copy is blocked, not after every successful copy call
				c.count("operation", id, "operation "+id, errors.New(m.waits))
			}
			return true
		}
		return c.count("operation", id, "operation "+id, err) || m.urgent || first
	})
}

// mover takes one step of a range's move to another group. The directory records the move's state, and every step is idempotent, so a
// new leader of the directory continues where the old leader stopped:
//
//	RUNNING   copy: CopyRange at the source; once that is complete, decide and settle at once.
//	          If the move is paused, the previous copy may have left the range fenced, so
//	          one more call lifts the fence.
//	MOVED     settle: OWN at the target.   tidy: LEAVE and PURGE at the source, then end
//	GIVEN_UP  settle: KEEP at the source.  tidy: LEAVE and PURGE at the target, then end
//
// Clients may be blocked until a move is settled. The later steps block no clients.
type mover struct {
	operation *clusterv1.Operation
	ledger    *ledger
	// bytesPerSecond limits the rate of the copy; 0 means no limit.
	bytesPerSecond uint64
	// urgent is set by a step if the next step must follow immediately.
	urgent bool
	// waits is the reason why the copy is not making progress.
	waits string

	// rtt is Options.RTT.
	rtt time.Duration
	// look returns the current view of the cluster, and all operations in the directory.
	look func() (placement.Picture, []*clusterv1.Operation, error)
	// aliveWithin is how long a node may be silent before the mover stops calling it.
	aliveWithin time.Duration
	node        func(nodeID string) (peers.Node, error)
	// change proposes a directory change, and returns false if nothing had to change.
	change func(context.Context, *raftlogv1.DirectoryChange) (bool, error)
	// ended is called when this mover has ended a move, to count it.
	ended func(*clusterv1.Operation)
}

// dueStep is the next step of a move, with the limits that apply to it.
type dueStep struct {
	work
	*pace
	// group is the group whose leader executes the step.
	group uint64
	take  func(context.Context) error
}

// next returns the step that is due, or false if there is none.
func (m *mover) next() (dueStep, bool) {
	id := m.operation.GetOperationId()
	switch owner, other := sides(m.operation); {
	case m.operation.GetState() == clusterv1.Operation_STATE_RUNNING:
		return dueStep{work{operation: id}, lasting, m.operation.GetGroupId(), m.copy}, !m.operation.GetPaused() || !m.ledger.isHeld(m.operation)
	case m.ledger.isSettled(m.operation):
		return dueStep{work{operation: id}, lasting, other, m.tidy}, true
	default:
		// Settle the move: tell the range's final owner to serve the range. For a cancelled move that happens at once, even if a copy
		// call is still running. A completed move is normally settled by the step that finished the copy, so it reaches this case only
		// if that step failed.
		beside := m.operation.GetState() == clusterv1.Operation_STATE_GIVEN_UP
		return dueStep{work{operation: id, beside: beside}, brief, owner, m.settle}, true
	}
}

// sides returns the group that owns the range according to the move's current state, and the move's other group.
func sides(move *clusterv1.Operation) (owner, other uint64) {
	source, target := move.GetGroupId(), one(move.GetAfter()).GetGroupId()
	if move.GetState() == clusterv1.Operation_STATE_MOVED || move.GetState() == clusterv1.Operation_STATE_DONE {
		return target, source
	}
	return source, target
}

// recorded returns the directory's view of the ranges, without the health of the groups.
func recorded(p placement.Picture, operations []*clusterv1.Operation) placement.Ranges {
	return placement.Ranges{Map: p.Map, Operations: operations, Rebalance: p.Rebalance}
}

// pausedWith returns the operations, with moves marked as paused if their rebalance is not running.
func pausedWith(p placement.Picture, operations []*clusterv1.Operation) []*clusterv1.Operation {
	with := slices.Clone(operations)
	for i, op := range operations {
		if paused, _ := recorded(p, operations).Pace(op); paused {
			with[i] = proto.CloneOf(op) // clone, because the directory's record is shared
			with[i].Paused = true
		}
	}
	return with
}

// movingGroups returns the source and target groups of active moves. Paused moves are excluded, because they may stay paused for long.
func movingGroups(operations []*clusterv1.Operation) map[uint64]bool {
	groups := map[uint64]bool{}
	for _, op := range operations {
		if op.GetKind() == clusterv1.Operation_KIND_MOVE && !op.Ended() && !op.GetPaused() {
			source, target := sides(op)
			groups[source], groups[target] = true, true
		}
	}
	return groups
}

// copy asks the source group's leader to copy the next slice of the range. Once all rows are copied, the range is unavailable to
// clients. So, without waiting for another step, this method then also records the move's outcome in the directory, and tells the
// range's final owner to serve the range.
func (m *mover) copy(ctx context.Context) error {
	picture, _, err := m.look()
	if err != nil {
		return err
	}
	source, target := sides(m.operation)
	_, client, err := reachLeader(picture, source, m.node)
	if err != nil {
		return err
	}
	m.ledger.hold(m.operation, false)
	if !m.operation.GetPaused() {
		m.ledger.begin(m.operation)
	}
	copying, cancel := context.WithTimeout(ctx, raft.Stretch(copyTimeout, m.rtt))
	answer, err := client.CopyRange(copying, &nodev1.CopyRangeRequest{
		Operation: m.operation, Slice: int64(copySlice), Rest: m.rest(picture, source, target), BytesPerSecond: m.bytesPerSecond,
	})
	cancel()
	if err != nil {
		return fmt.Errorf("group %d: %w", source, err)
	}
	if !m.operation.GetPaused() {
		m.ledger.hear(m.operation, answer.GetProgress())
		m.waits = answer.GetProgress().GetWaits()
	}
	if left := answer.GetObstacle(); left != nil {
		m.urgent, err = m.makeWay(ctx, target, &raftlogv1.MoveOutcome{Obstacle: left.GetOperationId(), Move: left})
		return err
	}
	if answer.GetRefusal() == "" && !answer.GetSealed() {
		m.ledger.hold(m.operation, m.operation.GetPaused())
		return nil
	}
	m.urgent = true
	sealed := time.Now()
	if err := m.decide(ctx, answer.GetRefusal()); err != nil {
		return err
	}
	if err := m.settle(ctx); err != nil {
		return err
	}
	if answer.GetRefusal() == "" {
		m.ledger.waited(m.operation, time.Since(sealed))
	}
	return nil
}

// rest returns how long the copy must pause, as a multiple of its working time. Each node requests a pause in its report. The result
// is the longest such pause among the nodes of the given groups, because every replica has to apply the move's writes.
func (m *mover) rest(p placement.Picture, groups ...uint64) (rest float64) {
	for _, group := range groups {
		for _, id := range replicasOf(p, group, m.aliveWithin) {
			rest = max(rest, p.Nodes[id].Report.GetMoveRest())
		}
	}
	return rest
}

// decide records the outcome of the move in the directory, and in the mover's own copy of the operation.
func (m *mover) decide(ctx context.Context, refusal string) error {
	ctx, cancel := context.WithTimeout(ctx, raft.Stretch(stepTimeout, m.rtt))
	defer cancel()
	_, err := m.change(ctx, &raftlogv1.DirectoryChange{Actor: "controller", Change: &raftlogv1.DirectoryChange_DecideMove{
		DecideMove: &raftlogv1.DecideMove{OperationId: m.operation.GetOperationId(), Error: refusal},
	}})
	if err != nil {
		return err
	}
	m.operation = proto.CloneOf(m.operation)
	m.operation.State = clusterv1.Operation_STATE_MOVED
	if refusal != "" {
		m.operation.State = clusterv1.Operation_STATE_GIVEN_UP
	}
	return nil
}

// settle tells the range's final owner to serve the range.
func (m *mover) settle(ctx context.Context) error {
	m.urgent = true
	step := raftlogv1.MoveStep_STEP_KEEP
	if m.operation.GetState() == clusterv1.Operation_STATE_MOVED {
		step = raftlogv1.MoveStep_STEP_OWN
	}
	owner, _ := sides(m.operation)
	if err := m.ask(ctx, owner, step); err != nil {
		return err
	}
	m.ledger.settle(m.operation)
	return nil
}

// tidy removes the range's data from the group that does not own it, and then ends the move.
func (m *mover) tidy(ctx context.Context) error {
	_, other := sides(m.operation)
	if err := m.ask(ctx, other, raftlogv1.MoveStep_STEP_LEAVE); err != nil {
		return err
	}
	if more, err := m.purge(ctx, other, m.operation); more || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, raft.Stretch(stepTimeout, m.rtt))
	defer cancel()
	changed, err := m.change(ctx, &raftlogv1.DirectoryChange{Actor: "controller", Change: &raftlogv1.DirectoryChange_EndMove{
		EndMove: &raftlogv1.EndMove{OperationId: m.operation.GetOperationId()},
	}})
	if changed {
		m.ended(m.operation)
	}
	return err
}
