package directory

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	running = clusterv1.Operation_STATE_RUNNING
	moved   = clusterv1.Operation_STATE_MOVED
	givenUp = clusterv1.Operation_STATE_GIVEN_UP
	done    = clusterv1.Operation_STATE_DONE
	failed  = clusterv1.Operation_STATE_FAILED
)

// startMove starts to move a range to another group. The range gets a new id whether the move succeeds or is given up. So if a step
// of the move reaches a group late, the step names a range id that no longer exists, and has no effect.
func (c *change) startMove(p *raftlogv1.StartMove) (step, error) {
	if s, repeat, err := c.started(); repeat || err != nil {
		return s, err
	}
	row, refusal, err := c.freeRange(p.GetRangeId(), p.GetEpoch())
	if refusal != nil || err != nil {
		return step{refusal: refusal}, err
	}
	target, err := c.w.Group(p.GetGroupId())
	switch {
	case err != nil:
		return step{}, err
	case target == nil:
		return refuse("there is no group %d: run skerry groups to list the groups", p.GetGroupId())
	case target.GetGroupId() == clusterv1.DirectoryGroup:
		return refuse("group %d is the directory group and cannot own ranges: choose another group", target.GetGroupId())
	case target.GetGroupId() == row.GetGroupId():
		return refuse("range %d is in group %d already: choose another group", row.GetRangeId(), row.GetGroupId())
	case target.GetState() != clusterv1.GroupState_GROUP_STATE_ACTIVE:
		return refuse("group %d is %s and cannot accept ranges: choose an active group", target.GetGroupId(), groupStateName(target))
	}
	return step{apply: func() error {
		rows := []*clusterv1.Range{row}
		op, err := c.begin(clusterv1.Operation_KIND_MOVE, rows)
		if err != nil {
			return err
		}
		op.After = []*clusterv1.Range{c.successor(rows, row.GetLo(), row.GetHi(), target.GetGroupId())}
		op.Kept = []*clusterv1.Range{c.successor(rows, row.GetLo(), row.GetHi(), row.GetGroupId())}
		return c.w.PutOperation(op)
	}}, nil
}

// decideMove records the outcome of a move. It replaces the range with a new range in the target group, or in the source group if
// the move is given up. The new range stays marked with the operation's id until EndMove, because the groups may still have rows to
// remove.
//
// decideMove works even if the move is paused. Once the copy is complete, clients of the range are blocked, and finishing the move
// is the fastest way to unblock them.
func (c *change) decideMove(p *raftlogv1.DecideMove) (step, error) {
	op, refusal, err := c.move(p.GetOperationId())
	if op == nil {
		return refusal, err
	}
	decision, end := moved, done
	if p.GetError() != "" {
		decision, end = givenUp, failed
	}
	switch op.GetState() {
	case running:
	case decision, end:
		return step{}, nil
	default:
		return refuse("operation %d already has a different outcome: %s", op.GetOperationId(), decided(op))
	}
	return step{apply: func() error {
		before, err := c.marked(op, op.GetBefore())
		if err != nil {
			return err
		}
		if err := c.w.DeleteRange(before.GetRangeId()); err != nil {
			return err
		}
		op.State, op.Error, op.Paused = decision, text(p.GetError()), false
		after := proto.CloneOf(inPlace(op)[0])
		after.OperationId = op.GetOperationId()
		if err := c.w.PutRange(after); err != nil {
			return err
		}
		return c.w.PutOperation(op)
	}}, nil
}

// endMove ends a move after decideMove has recorded its outcome. The range is then free for other operations.
func (c *change) endMove(p *raftlogv1.EndMove) (step, error) {
	op, refusal, err := c.move(p.GetOperationId())
	if op == nil {
		return refusal, err
	}
	end := done
	switch op.GetState() {
	case moved:
	case givenUp:
		end = failed
	case running:
		return refuse("operation %d has no outcome yet: first decide whether the range moves or stays", op.GetOperationId())
	default:
		return step{}, nil
	}
	return step{apply: func() error {
		row, err := c.marked(op, inPlace(op))
		if err != nil {
			return err
		}
		row.OperationId = 0
		if err := c.w.PutRange(row); err != nil {
			return err
		}
		op.State, op.EndedAt = end, c.now
		if err := c.w.PutOperation(op); err != nil {
			return err
		}
		return c.forgetEnded(op.GetOperationId())
	}}, nil
}

// pauseMove pauses or resumes a move whose outcome has not been recorded yet.
func (c *change) pauseMove(p *raftlogv1.PauseMove) (step, error) {
	op, refusal, err := c.move(p.GetOperationId())
	switch {
	case op == nil:
		return refusal, err
	case op.GetState() != running:
		return refuse("operation %d can neither be paused nor resumed: %s", op.GetOperationId(), decided(op))
	case op.GetPaused() == p.GetPaused():
		return step{}, nil
	}
	return step{apply: func() error {
		op.Paused = p.GetPaused()
		return c.w.PutOperation(op)
	}}, nil
}

// move returns the move with the given operation id, or nil and a refusal if there is none.
func (c *change) move(id uint64) (*clusterv1.Operation, step, error) {
	op, err := c.w.Operation(id)
	if err != nil {
		return nil, step{}, err
	}
	if op == nil {
		s, err := refuse(unknownOperation, id)
		return nil, s, err
	}
	if op.GetKind() != clusterv1.Operation_KIND_MOVE {
		s, err := refuse("operation %d is not a move: splits and merges finish automatically", id)
		return nil, s, err
	}
	c.outcome.OperationId, c.outcome.GroupId = op.GetOperationId(), op.GetGroupId()
	return op, step{}, nil
}

// decided describes the outcome of a move, and what the operator can do about it.
func decided(op *clusterv1.Operation) string {
	if op.GetState() == moved || op.GetState() == done {
		return fmt.Sprintf("group %d owns the range; move the range back instead", op.GetAfter()[0].GetGroupId())
	}
	return fmt.Sprintf("the range stays in group %d; start another move instead", op.GetGroupId())
}

// inPlace returns the range that replaces the original one after a move. It is in the target group if the move succeeded, and in the
// source group if the move was given up.
func inPlace(op *clusterv1.Operation) []*clusterv1.Range {
	if op.GetState() == moved {
		return op.GetAfter()
	}
	return op.GetKept()
}

// marked reads the stored record of the range rows[0], and checks that it carries the operation's id.
func (c *change) marked(op *clusterv1.Operation, rows []*clusterv1.Range) (*clusterv1.Range, error) {
	row, err := c.w.Range(rows[0].GetRangeId())
	if err == nil && row.GetOperationId() != op.GetOperationId() {
		err = fmt.Errorf("directory: operation %d has not ended, but the record of range %d does not refer to that operation",
			op.GetOperationId(), rows[0].GetRangeId())
	}
	return row, err
}
