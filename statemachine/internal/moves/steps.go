// Package moves has the state machine's part in moving a range from one group to another. It decides which steps of a move a
// group accepts, and reads and writes the rows of a range. It uses no network and no clock. DESIGN.md explains the protocol.
package moves

import (
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/ranges"
)

// Group is the part of a group's state that decides whether a move step is accepted.
type Group struct {
	ID     uint64
	Ranges ranges.Table
	// Moves lists the moves in which the group is the source or the target.
	Moves []*raftlogv1.Move
	// Received is the highest copy number of any accepted RECEIVE step. A copy is one attempt to copy a range to its target group.
	// The number is kept after the moves have ended.
	Received uint64
}

// Verdict describes the effect of a step.
type Verdict struct {
	// Refusal is the reason why the step is refused, or empty if it is accepted. A refused step changes nothing.
	Refusal string
	// Obstacle is the id of another move that caused the refusal, or 0.
	Obstacle uint64
	// Already is true if the step was applied before, or is no longer needed.
	Already bool

	// Move is the group's record of the move after the step, or nil if it has none. If Obstacle is set, it is that move's record.
	Move *raftlogv1.Move
	// Lost is the range that the group stops owning, and Gained the range that it starts owning. Either may be nil.
	Lost, Gained *clusterv1.Range
}

// Rule names a precondition of move steps. Tests turn the rules off one at a time, to show why each is needed.
type Rule int

// The rules for the source group of a move come first, then the rules for the target group.
const (
	noRule Rule = iota
	// OnlyNewerCopies refuses an OPEN step, which starts a copy at the source, if it belongs to an earlier attempt to copy the range.
	// A late OPEN would otherwise allow writes again after the range was closed to them.
	OnlyNewerCopies
	// SealedStays keeps a range sealed (closed to reads and writes) until the directory has decided the move's outcome, because the
	// target may become the owner at any moment.
	SealedStays
	// OnlyPresentCopy accepts the steps that stop writes (FENCE) and reads (SEAL) only from the current attempt to copy the range,
	// because the target may lack the rows of any other attempt.
	OnlyPresentCopy
	// FencedFirst requires that writes stop (FENCE) before reads do (SEAL), because the target gets only the writes from before the FENCE step.
	FencedFirst
	// OnlySealedLeave lets the source give up a range (LEAVE) only after SEAL. A late LEAVE would otherwise drop a range that the source keeps.
	OnlySealedLeave
	// OnlyLeavingGo lets a group delete a range's rows (PURGE) only after LEAVE. A late PURGE would otherwise delete data that is in use.
	OnlyLeavingGo

	// OnlyNewerReceived refuses a RECEIVE step, which starts a copy at the target, if it belongs to an earlier attempt to copy a
	// range. A late RECEIVE would otherwise discard a complete copy, or bring back a range that has since moved to another group.
	OnlyNewerReceived
	// InTurn accepts the ROWS commands, which carry the copied rows, only in order. An older command would otherwise overwrite newer rows.
	InTurn
	// AllReceived lets the target declare its copy complete (COMPLETE) only if it has received all ROWS commands.
	AllReceived
	// OnlyCompleteOwned lets the target become the range's owner (OWN) only if its copy is complete. It would otherwise serve a range with missing rows.
	OnlyCompleteOwned
)

// Rules decides whether a group accepts a move step. FencedFirst, OnlySealedLeave and OnlyCompleteOwned matter only if a sender
// breaks the protocol.
type Rules struct {
	// Without turns off one rule, for tests.
	Without Rule
}

// breaks reports whether a step violates a rule: the rule's condition does not hold, and no test has turned the rule off.
func (r Rules) breaks(rule Rule, holds bool) bool { return !holds && r.Without != rule }

// Decide returns the effect of a step on a group. It changes nothing.
func (r Rules) Decide(g Group, step *raftlogv1.MoveStep) Verdict {
	if err := check(g, step); err != nil {
		return Verdict{Refusal: err.Error()}
	}
	d := decision{Rules: r, Group: g, MoveStep: step, source: step.GetBefore().GetGroupId() == g.ID}
	for _, m := range g.Moves {
		if m.GetOperationId() == step.GetOperationId() {
			d.move = m
		}
	}
	switch step.GetStep() {
	case raftlogv1.MoveStep_STEP_OPEN:
		return d.open()
	case raftlogv1.MoveStep_STEP_FENCE:
		return d.fence()
	case raftlogv1.MoveStep_STEP_SEAL:
		return d.seal()
	case raftlogv1.MoveStep_STEP_KEEP:
		return d.keep()
	case raftlogv1.MoveStep_STEP_RECEIVE:
		return d.receive()
	case raftlogv1.MoveStep_STEP_ROWS:
		return d.rows()
	case raftlogv1.MoveStep_STEP_COMPLETE:
		return d.complete()
	case raftlogv1.MoveStep_STEP_OWN:
		return d.own()
	case raftlogv1.MoveStep_STEP_LEAVE:
		return d.leave()
	default:
		return d.purge()
	}
}

// check returns an error if a step is malformed or is meant for another group.
func check(g Group, step *raftlogv1.MoveStep) error {
	before, after, follow := step.GetBefore(), step.GetAfter(), []*clusterv1.Range{step.GetAfter()}
	if step.GetStep() == raftlogv1.MoveStep_STEP_KEEP {
		follow = append(follow, step.GetKept())
	}
	for _, r := range follow {
		if r.GetKeyspace() != before.GetKeyspace() || r.GetLo() != before.GetLo() || r.GetHi() != before.GetHi() ||
			r.GetEpoch() <= before.GetEpoch() || r.GetRangeId() == before.GetRangeId() {
			return fmt.Errorf("operation %d: the new range must have the same bounds as the old range, a new id and a higher epoch", step.GetOperationId())
		}
	}
	source := false
	switch step.GetStep() {
	case raftlogv1.MoveStep_STEP_OPEN, raftlogv1.MoveStep_STEP_FENCE, raftlogv1.MoveStep_STEP_SEAL, raftlogv1.MoveStep_STEP_KEEP:
		source = true
	case raftlogv1.MoveStep_STEP_RECEIVE, raftlogv1.MoveStep_STEP_ROWS, raftlogv1.MoveStep_STEP_COMPLETE, raftlogv1.MoveStep_STEP_OWN:
	case raftlogv1.MoveStep_STEP_LEAVE, raftlogv1.MoveStep_STEP_PURGE:
		source = before.GetGroupId() == g.ID
	default:
		return fmt.Errorf("unknown move step %d", step.GetStep())
	}
	group := after.GetGroupId()
	if source {
		group = before.GetGroupId()
	}
	ref := &clusterv1.RangeRef{Keyspace: before.GetKeyspace(), Lo: before.GetLo(), Hi: before.GetHi()}
	if step.GetOperationId() == 0 || group != g.ID || before.GetGroupId() == after.GetGroupId() ||
		len(follow) > 1 && follow[1].GetGroupId() != g.ID || !ref.Valid() {
		return fmt.Errorf("operation %d: the move step is invalid for group %d", step.GetOperationId(), g.ID)
	}
	return nil
}

// decision holds the inputs for deciding on one step.
type decision struct {
	Rules
	Group
	*raftlogv1.MoveStep
	// move is the group's record of the move, or nil if it has none.
	move   *raftlogv1.Move
	source bool
}

func (d decision) refuse(format string, args ...any) Verdict {
	return Verdict{Move: d.move, Refusal: fmt.Sprintf("operation %d: ", d.GetOperationId()) + fmt.Sprintf(format, args...)}
}

func (d decision) already() Verdict { return Verdict{Move: d.move, Already: true} }

// becomes returns a copy of the move's record with a new state.
func (d decision) becomes(state raftlogv1.Move_State) *raftlogv1.Move {
	return &raftlogv1.Move{
		OperationId: d.GetOperationId(), State: state, Before: d.GetBefore(), After: d.GetAfter(),
		Copy: d.move.GetCopy(), Number: d.move.GetNumber(), Marks: d.move.GetMarks(), Again: d.move.GetAgain(),
	}
}

// owns reports whether the group has exactly this range.
func (d decision) owns(r *clusterv1.Range) bool {
	row := d.Ranges.Row(r.GetRangeId())
	return row != nil && row.GetEpoch() == r.GetEpoch() && row.GetKeyspace() == r.GetKeyspace() && row.GetLo() == r.GetLo() && row.GetHi() == r.GetHi()
}

func (d decision) open() Verdict {
	state := d.move.GetState()
	switch {
	case d.move == nil && !d.owns(d.GetBefore()):
		return d.refuse("group %d does not have range %d any more", d.ID, d.GetBefore().GetRangeId())
	case state == raftlogv1.Move_STATE_LEAVING:
		return d.refuse("range %d has left group %d", d.GetBefore().GetRangeId(), d.ID)
	case state == raftlogv1.Move_STATE_SEALED && d.breaks(SealedStays, false):
		return d.refuse("range %d is sealed against reads and writes, and is waiting for the directory group to decide the move's outcome",
			d.GetBefore().GetRangeId())
	case d.move != nil && d.GetCopy() == d.move.GetCopy():
		return d.already()
	case d.move != nil && d.breaks(OnlyNewerCopies, d.GetCopy() > d.move.GetCopy()):
		return d.refuse("a newer copy of the range has started: copy %d has replaced copy %d", d.move.GetCopy(), d.GetCopy())
	}
	m := d.becomes(raftlogv1.Move_STATE_OPEN)
	m.Copy = d.GetCopy()
	return Verdict{Move: m}
}

func (d decision) fence() Verdict {
	switch state := d.move.GetState(); {
	case d.move == nil || state == raftlogv1.Move_STATE_LEAVING:
		return d.refuse("no copy of range %d is in progress", d.GetBefore().GetRangeId())
	case d.breaks(OnlyPresentCopy, d.GetCopy() == d.move.GetCopy()):
		return d.refuse("copy %d is not current: the current copy is %d", d.GetCopy(), d.move.GetCopy())
	case state != raftlogv1.Move_STATE_OPEN:
		return d.already()
	}
	return Verdict{Move: d.becomes(raftlogv1.Move_STATE_FENCED)}
}

func (d decision) seal() Verdict {
	switch state := d.move.GetState(); {
	case d.move == nil || state == raftlogv1.Move_STATE_LEAVING:
		return d.refuse("no copy of range %d is in progress", d.GetBefore().GetRangeId())
	case d.breaks(OnlyPresentCopy, d.GetCopy() == d.move.GetCopy()):
		return d.refuse("copy %d is not current: the current copy is %d", d.GetCopy(), d.move.GetCopy())
	case state == raftlogv1.Move_STATE_SEALED:
		return d.already()
	case d.breaks(FencedFirst, state == raftlogv1.Move_STATE_FENCED):
		return d.refuse("range %d is not fenced against writes yet", d.GetBefore().GetRangeId())
	}
	return Verdict{Move: d.becomes(raftlogv1.Move_STATE_SEALED)}
}

func (d decision) keep() Verdict {
	if !d.owns(d.GetBefore()) {
		return d.already()
	}
	return Verdict{Lost: d.GetBefore(), Gained: d.GetKept()}
}

func (d decision) receive() Verdict {
	span := &clusterv1.RangeRef{Keyspace: d.GetAfter().GetKeyspace(), Lo: d.GetAfter().GetLo(), Hi: d.GetAfter().GetHi()}
	if own := d.Ranges.Overlapping(span); len(own) > 0 {
		return d.refuse("group %d already owns the overlapping range %d", d.ID, own[0].GetRangeId())
	}
	for _, other := range d.Moves {
		if other != d.move && other.GetBefore().Overlaps(span) {
			v := d.refuse("group %d still has overlapping data from operation %d", d.ID, other.GetOperationId())
			v.Obstacle, v.Move = other.GetOperationId(), other
			return v
		}
	}
	switch {
	case d.move.GetState() == raftlogv1.Move_STATE_LEAVING:
		return d.refuse("the move was given up")
	case d.move != nil && d.GetCopy() == d.move.GetCopy():
		return d.already()
	case d.breaks(OnlyNewerReceived, d.GetCopy() > d.Received):
		return d.refuse("copy %d is outdated: group %d has already received copy %d", d.GetCopy(), d.ID, d.Received)
	}
	m := d.becomes(raftlogv1.Move_STATE_RECEIVING)
	m.Copy, m.Number, m.Marks, m.Again = d.GetCopy(), 0, nil, d.move != nil
	return Verdict{Move: m}
}

func (d decision) rows() Verdict {
	switch {
	case d.move.GetState() != raftlogv1.Move_STATE_RECEIVING || d.GetCopy() != d.move.GetCopy():
		return d.refuse("group %d is not receiving rows of copy %d", d.ID, d.GetCopy())
	case d.GetNumber() <= d.move.GetNumber() && d.breaks(InTurn, false):
		return d.already()
	case d.breaks(InTurn, d.GetNumber() == d.move.GetNumber()+1):
		return d.refuse("row batch %d is out of order: the last batch was %d", d.GetNumber(), d.move.GetNumber())
	}
	m := d.becomes(raftlogv1.Move_STATE_RECEIVING)
	m.Number = d.GetNumber()
	return Verdict{Move: m}
}

func (d decision) complete() Verdict {
	switch state := d.move.GetState(); {
	case d.move == nil || state == raftlogv1.Move_STATE_LEAVING || d.GetCopy() != d.move.GetCopy():
		return d.refuse("group %d is not receiving copy %d", d.ID, d.GetCopy())
	case state == raftlogv1.Move_STATE_COMPLETE:
		return d.already()
	case d.breaks(AllReceived, d.GetNumber() == d.move.GetNumber()):
		return d.refuse("row batches %d to %d are missing", d.move.GetNumber()+1, d.GetNumber())
	}
	m := d.becomes(raftlogv1.Move_STATE_COMPLETE)
	m.Marks = d.GetMarks()
	return Verdict{Move: m}
}

func (d decision) own() Verdict {
	switch {
	case d.owns(d.GetAfter()):
		return d.already()
	case d.move == nil || d.breaks(OnlyCompleteOwned, d.move.GetState() == raftlogv1.Move_STATE_COMPLETE):
		return d.refuse("group %d has no complete copy of range %d", d.ID, d.GetBefore().GetRangeId())
	}
	return Verdict{Gained: d.GetAfter()}
}

func (d decision) leave() Verdict {
	switch state := d.move.GetState(); {
	case d.move == nil || state == raftlogv1.Move_STATE_LEAVING:
		return d.already()
	case !d.source:
		return Verdict{Move: d.becomes(raftlogv1.Move_STATE_LEAVING)}
	case d.breaks(OnlySealedLeave, state == raftlogv1.Move_STATE_SEALED):
		return d.refuse("range %d is not sealed against reads and writes yet", d.GetBefore().GetRangeId())
	}
	return Verdict{Move: d.becomes(raftlogv1.Move_STATE_LEAVING), Lost: d.GetBefore()}
}

func (d decision) purge() Verdict {
	switch {
	case d.move == nil:
		return d.already()
	case d.breaks(OnlyLeavingGo, d.move.GetState() == raftlogv1.Move_STATE_LEAVING):
		return d.refuse("range %d has not left group %d", d.GetBefore().GetRangeId(), d.ID)
	}
	return Verdict{Move: d.move}
}
