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
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

const (
	// How long one call may copy a range, or one step remove what is left of it. Then it is due again.
	copyTimeout = 10 * time.Second
	// How long a call is meant to copy. Then people hear how far it is, and the pace is set anew.
	copySlice = time.Second
)

// move has the next step of a move taken, unless one is under way.
func (c *Controller) move(ctx context.Context, picture placement.Picture, all []*clusterv1.Operation, operation *clusterv1.Operation) {
	_, rate := recorded(picture, all).Pace(operation)
	m := &mover{
		operation: operation, bytesPerSecond: rate, ledger: c.ledger, look: c.picture, aliveWithin: c.placement().AliveWithin, node: c.node,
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
			if m.waits != "" { // else a slice of the copy is no news
				c.count("operation", id, "operation "+id, errors.New(m.waits))
			}
			return true
		}
		return c.count("operation", id, "operation "+id, err) || m.urgent || first
	})
}

// mover takes a step of a range's move to another group. The directory's record says how far
// the move is, and each step may be repeated, so any leader of the directory goes on where
// another one stopped:
//
//	RUNNING   copy: CopyRange at the source; once that is complete, decide and settle at once.
//	          If the move is paused, the copy before may have left the range without writes, so
//	          one more call sees to that.
//	MOVED     settle: OWN at the target.   tidy: LEAVE and PURGE at the source, then end
//	GIVEN_UP  settle: KEEP at the source.  tidy: LEAVE and PURGE at the target, then end
//
// Clients may wait until a move is settled. Nobody waits for the rest.
type mover struct {
	operation *clusterv1.Operation
	ledger    *ledger
	// Of the copy; 0 for no limit.
	bytesPerSecond uint64
	// What the mover found out: the next step must not wait.
	urgent bool
	// Why the copy does not go on.
	waits string

	// look returns the cluster and all operations that the directory knows, as they are now.
	look func() (placement.Picture, []*clusterv1.Operation, error)
	// Nodes that are silent for longer are not asked.
	aliveWithin time.Duration
	node        func(nodeID string) (Node, error)
	// change reports false if nothing had to change.
	change func(context.Context, *raftlogv1.DirectoryChange) (bool, error)
	// ended counts moves that this mover ended.
	ended func(*clusterv1.Operation)
}

// errand is a step that is due.
type errand struct {
	work
	*pace
	// Whose leader is busy with it.
	group uint64
	take  func(context.Context) error
}

// next returns what is due; false if nothing is.
func (m *mover) next() (errand, bool) {
	id := m.operation.GetOperationId()
	switch owner, other := sides(m.operation); {
	case m.operation.GetState() == clusterv1.Operation_STATE_RUNNING:
		return errand{work{operation: id}, lasting, m.operation.GetGroupId(), m.copy}, !m.operation.GetPaused() || !m.ledger.isHeld(m.operation)
	case m.ledger.isSettled(m.operation):
		return errand{work{operation: id}, lasting, other, m.tidy}, true
	default:
		// A cancelled move is settled beside the call that still copies it. One that moved is
		// settled by the step that copied it, and only if that failed by another one.
		beside := m.operation.GetState() == clusterv1.Operation_STATE_GIVEN_UP
		return errand{work{operation: id, beside: beside}, brief, owner, m.settle}, true
	}
}

// sides returns the group that has the range, as far as it is decided, and the other one.
func sides(move *clusterv1.Operation) (owner, other uint64) {
	source, target := move.GetGroupId(), one(move.GetAfter()).GetGroupId()
	if move.GetState() == clusterv1.Operation_STATE_MOVED || move.GetState() == clusterv1.Operation_STATE_DONE {
		return target, source
	}
	return source, target
}

// recorded is what the directory says of ranges, without the health of groups.
func recorded(p placement.Picture, operations []*clusterv1.Operation) placement.Ranges {
	return placement.Ranges{Map: p.Map, Operations: operations, Rebalance: p.Rebalance}
}

// pausedWith returns the operations with those paused whose rebalance does not run.
func pausedWith(p placement.Picture, operations []*clusterv1.Operation) []*clusterv1.Operation {
	with := slices.Clone(operations)
	for i, op := range operations {
		if paused, _ := recorded(p, operations).Pace(op); paused {
			with[i] = proto.CloneOf(op) // the directory's record is shared
			with[i].Paused = true
		}
	}
	return with
}

// movingGroups returns the groups between which ranges move. Those of paused moves may wait for long.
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

// copy has the source copied. Once that is complete, clients wait for all that follows.
func (m *mover) copy(ctx context.Context) error {
	picture, _, err := m.look()
	if err != nil {
		return err
	}
	source, target := sides(m.operation)
	leader := leaderOf(picture, source)
	if leader == "" {
		return fmt.Errorf("%w: group %d has no leader", fault.ErrNotReady, source)
	}
	client, err := m.node(leader)
	if err != nil {
		return err
	}
	m.ledger.hold(m.operation, false)
	if !m.operation.GetPaused() {
		m.ledger.begin(m.operation)
	}
	copying, cancel := context.WithTimeout(ctx, copyTimeout)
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

// rest returns the longest rest that a node of the groups asks for: each of them applies what a move writes.
func (m *mover) rest(p placement.Picture, groups ...uint64) (rest float64) {
	for _, group := range groups {
		for _, id := range replicasOf(p, group, m.aliveWithin) {
			rest = max(rest, p.Nodes[id].Report.GetMoveRest())
		}
	}
	return rest
}

// decide records what becomes of the move; the mover goes on by that.
func (m *mover) decide(ctx context.Context, refusal string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	_, err := m.change(ctx, &raftlogv1.DirectoryChange{Actor: "controller", Change: &raftlogv1.DirectoryChange_DecideMove{
		DecideMove: &raftlogv1.DecideMove{OperationId: m.operation.GetOperationId(), Error: refusal},
	}})
	if err != nil {
		return err
	}
	m.operation = proto.CloneOf(m.operation)
	if m.operation.State = clusterv1.Operation_STATE_MOVED; refusal != "" {
		m.operation.State = clusterv1.Operation_STATE_GIVEN_UP
	}
	return nil
}

// settle tells the group that has the range from now on to serve it.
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

// tidy removes what the other group has of the range, and then ends the move.
func (m *mover) tidy(ctx context.Context) error {
	_, other := sides(m.operation)
	if err := m.ask(ctx, other, raftlogv1.MoveStep_STEP_LEAVE); err != nil {
		return err
	}
	if more, err := m.purge(ctx, other, m.operation); more || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	changed, err := m.change(ctx, &raftlogv1.DirectoryChange{Actor: "controller", Change: &raftlogv1.DirectoryChange_EndMove{
		EndMove: &raftlogv1.EndMove{OperationId: m.operation.GetOperationId()},
	}})
	if changed {
		m.ended(m.operation)
	}
	return err
}
