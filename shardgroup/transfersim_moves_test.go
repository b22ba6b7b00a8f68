package shardgroup_test

import (
	"context"
	"iter"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/moves"
	"github.com/skerrydb/skerry/statemachine"
)

// simMoves simulates the part of the directory that moves ranges, one at a time.
type simMoves struct {
	// operation is the move in progress, or nil.
	operation *clusterv1.Operation
	last      uint64
	// settled is true once the group that owns the range has applied the outcome of the move, as decided by the directory.
	settled bool
	drivers []*simDriver
	// late holds steps that were sent and may still arrive, possibly twice.
	late []simStep
	// calm is true once no more messages are lost or delayed.
	calm bool
}

type simStep struct {
	group *simGroup
	step  *raftlogv1.MoveStep
}

// simDriver copies a range. It acts as the leader of the range's group, or as a former leader that does not know that it was
// replaced. It is a coroutine, so other events can happen between any two of its steps.
type simDriver struct {
	*transferSim
	operation *clusterv1.Operation
	group     *simGroup
	replica   *simReplica
	copier    *moves.Copier
	life, ctx context.Context
	end       context.CancelFunc
	// These functions control the coroutine of the current call. They are nil between calls.
	next       func() (struct{}, bool)
	stop, late func()
	yield      func(struct{}) bool
	outcome    moves.Outcome
	err        error
}

// moveOn simulates one random event of a move.
func (s *transferSim) moveOn() {
	m := &s.moves
	if len(m.late) > 0 && s.chance(6) && !m.calm {
		i := s.random.IntN(len(m.late))
		_, _ = s.take(m.late[i])
		m.late = slices.Delete(m.late, i, i+1)
		s.stats.lateSteps++
	}
	if len(m.drivers) > 0 {
		s.drive(pick(s, m.drivers))
	}
	switch op := m.operation; {
	case op == nil:
		if !m.calm && s.chance(4) {
			s.beginMove()
		}
	case op.GetState() != clusterv1.Operation_STATE_RUNNING:
		s.endMove(op)
	case s.chance(40) && !m.calm:
		s.decideMove(clusterv1.Operation_STATE_GIVEN_UP)
	default:
		g := s.groups[op.GetGroupId()]
		leader := g.replicas[g.leader]
		if !slices.ContainsFunc(m.drivers, func(d *simDriver) bool {
			return d.replica == leader && d.operation.GetOperationId() == op.GetOperationId()
		}) {
			m.drivers = append(m.drivers, s.newDriver(op, g, leader))
		}
	}
}

func (s *transferSim) beginMove() {
	ranges := s.current().Proto().GetRanges()
	before, target := pick(s, ranges), pick(s, s.ids)
	if len(s.unpublished) > 0 || target == before.GetGroupId() {
		return
	}
	made := func(group uint64) *clusterv1.Range {
		s.rangeID++
		r := proto.CloneOf(before)
		r.RangeId, r.Epoch, r.GroupId = s.rangeID, before.GetEpoch()+1, group
		return r
	}
	s.moves.last++
	s.moves.settled = false
	s.moves.operation = &clusterv1.Operation{
		OperationId: s.moves.last, Kind: clusterv1.Operation_KIND_MOVE, State: clusterv1.Operation_STATE_RUNNING, GroupId: before.GetGroupId(),
		Before: []*clusterv1.Range{before}, After: []*clusterv1.Range{made(target)}, Kept: []*clusterv1.Range{made(before.GetGroupId())},
	}
	s.note("operation %d moves %v to group %d", s.moves.last, before, target)
}

// moving reports whether a range is being moved. Such a range is neither split nor merged.
func (s *transferSim) moving(r *clusterv1.Range) bool {
	op := s.moves.operation
	return slices.ContainsFunc(slices.Concat(op.GetBefore(), op.GetAfter(), op.GetKept()),
		func(o *clusterv1.Range) bool { return o.GetRangeId() == r.GetRangeId() })
}

func (s *transferSim) newDriver(op *clusterv1.Operation, g *simGroup, leader *simReplica) *simDriver {
	d := &simDriver{transferSim: s, operation: op, group: g, replica: leader}
	d.life, d.end = context.WithCancel(s.ctx)
	options := moves.CopyOptions{
		ChunkBytes: 200 + s.random.IntN(5000), CheckBytes: 200 + s.random.IntN(50_000), FenceRows: s.random.IntN(100), FenceTimeout: time.Hour, Attempts: 3,
		WithTimeout: context.WithTimeout,
		FollowEach:  time.Duration(s.random.IntN(3)) * time.Millisecond,
		Now:         func() time.Time { return s.now.Add(s.clocks.nodes[leader.node].off) },
		Pause:       func(context.Context, time.Duration) { d.wait() },
	}
	target := simSide{d, s.groups[op.GetAfter()[0].GetGroupId()]}
	d.copier = moves.NewCopier(d.life, op, simSide{d, g}, target, options)
	d.copier.SetPace(moves.Pace{Rest: float64(s.random.IntN(4) / 3)})
	s.stats.copies++
	return d
}

// drive runs a driver for a while, or injects a fault into it.
func (s *transferSim) drive(d *simDriver) {
	current := s.moves.operation != nil && s.moves.operation.GetOperationId() == d.operation.GetOperationId() &&
		s.moves.operation.GetState() == clusterv1.Operation_STATE_RUNNING && d.replica == d.group.replicas[d.group.leader]
	switch {
	case d.next == nil && !current, !current && s.chance(20):
		s.endDriver(d)
		return
	case d.next == nil:
		d.call()
	case s.chance(30) && !s.moves.calm:
		d.late() // the call times out
	}
	for range 1 + s.random.IntN(6) {
		if _, goesOn := d.next(); goesOn {
			continue
		}
		d.next = nil
		d.late()
		s.heard(d)
		return
	}
}

// call starts the driver's coroutine. The coroutine either copies the range or, as for a paused move, only makes sure that the source
// group accepts writes.
func (d *simDriver) call() {
	work := d.copier.Run
	if d.chance(10) && !d.moves.calm {
		work = d.copier.Hold
	}
	d.ctx, d.late = context.WithCancel(d.life)
	d.next, d.stop = iter.Pull(func(yield func(struct{}) bool) {
		d.yield = yield
		d.outcome, d.err = work(d.ctx)
	})
}

func (d *simDriver) wait() bool { return d.yield(struct{}{}) }

func (s *transferSim) endDriver(d *simDriver) {
	s.moves.drivers = slices.DeleteFunc(s.moves.drivers, func(o *simDriver) bool { return o == d })
	d.end()
	if d.next != nil {
		d.stop()
		d.late()
	}
	d.copier.Close()
}

// endDrivers stops the drivers of a replica, or all drivers if the replica is nil.
func (s *transferSim) endDrivers(of *simReplica) {
	for _, d := range slices.Clone(s.moves.drivers) {
		if of == nil || d.replica == of {
			s.endDriver(d)
		}
	}
}

// heard passes the result of a driver's call to the directory, unless the response is lost.
func (s *transferSim) heard(d *simDriver) {
	op := s.moves.operation
	s.note("a driver of operation %d ends: %+v, %v", d.operation.GetOperationId(), d.outcome, d.err)
	if op.GetOperationId() != d.operation.GetOperationId() || op.GetState() != clusterv1.Operation_STATE_RUNNING || s.chance(5) && !s.moves.calm {
		return
	}
	switch {
	case d.err != nil:
	case d.outcome.Refusal != "":
		s.failf("operation %d: %s", op.GetOperationId(), d.outcome.Refusal)
	case d.outcome.Sealed:
		s.decideMove(clusterv1.Operation_STATE_MOVED)
	case d.outcome.Obstacle != nil:
		left := d.outcome.Obstacle
		if left.GetOperationId() == op.GetOperationId() {
			s.failf("operation %d is in its own way", op.GetOperationId())
		}
		s.stats.obstacles++
		s.leave(s.groups[op.GetAfter()[0].GetGroupId()], &raftlogv1.MoveStep{OperationId: left.GetOperationId(), Before: left.GetBefore(), After: left.GetAfter()})
	}
}

// decideMove publishes the outcome of the move.
func (s *transferSim) decideMove(state clusterv1.Operation_State) {
	op := proto.CloneOf(s.moves.operation)
	op.State = state
	s.moves.operation = op
	owner := op.GetAfter()[0]
	if state == clusterv1.Operation_STATE_GIVEN_UP {
		owner = op.GetKept()[0]
	}
	s.note("operation %d is %s", op.GetOperationId(), state)
	s.unpublished = append(s.unpublished, func(m *clusterv1.RangeMap) {
		m.Ranges = append(slices.DeleteFunc(m.Ranges, func(r *clusterv1.Range) bool { return r.GetRangeId() == op.GetBefore()[0].GetRangeId() }), owner)
	})
	for len(s.unpublished) > 0 {
		s.publish()
	}
}

// endMove makes both groups apply the outcome of the move, starting with the group that owns the range.
func (s *transferSim) endMove(op *clusterv1.Operation) {
	owner, other := s.groups[op.GetAfter()[0].GetGroupId()], s.groups[op.GetGroupId()]
	step := &raftlogv1.MoveStep{Step: raftlogv1.MoveStep_STEP_OWN, OperationId: op.GetOperationId(),
		Before: op.GetBefore()[0], After: op.GetAfter()[0], Kept: op.GetKept()[0]}
	if op.GetState() == clusterv1.Operation_STATE_GIVEN_UP {
		owner, other, step.Step = other, owner, raftlogv1.MoveStep_STEP_KEEP
	}
	if !s.moves.settled {
		answer, err := s.send(owner, step)
		if err == nil && answer.GetRefusal() != "" {
			s.failf("%s", answer.GetRefusal())
		}
		s.moves.settled = err == nil
		return
	}
	if s.chance(2) || !s.leave(other, step) {
		return
	}
	s.note("operation %d has ended", op.GetOperationId())
	s.moves.operation = nil
	if op.GetState() == clusterv1.Operation_STATE_MOVED {
		s.stats.moved++
	} else {
		s.stats.givenUp++
	}
}

// leave deletes a group's data of a range, and reports whether all of it is gone.
func (s *transferSim) leave(g *simGroup, of *raftlogv1.MoveStep) bool {
	for _, kind := range []raftlogv1.MoveStep_Step{raftlogv1.MoveStep_STEP_LEAVE, raftlogv1.MoveStep_STEP_PURGE} {
		step := proto.CloneOf(of)
		step.Step = kind
		answer, err := s.send(g, step)
		if err == nil && answer.GetRefusal() != "" {
			s.failf("%s", answer.GetRefusal())
		}
		if err != nil || answer.GetOutcome().GetMore() {
			return false
		}
	}
	return true
}

// send proposes a move step to a group. The request or its response may be lost.
func (s *transferSim) send(g *simGroup, step *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error) {
	lost := s.chance(12) && !s.moves.calm
	if !s.moves.calm && (lost || s.chance(8)) {
		s.moves.late = append(s.moves.late, simStep{g, step})
	}
	if lost && s.chance(2) {
		return nil, errLost
	}
	answer, err := s.take(simStep{g, step})
	if lost {
		return nil, errLost
	}
	return answer, err
}

func (s *transferSim) take(step simStep) (*nodev1.StepMoveResponse, error) {
	payload, err := step.step.MarshalVT()
	must(err)
	return shardgroup.StepAnswer(step.group.id, s.propose(step.group, &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_MOVE_RANGE, Payload: payload}))
}

// simSide is a driver's view of the source or target group.
type simSide struct {
	driver *simDriver
	group  *simGroup
}

// Step implements moves.Group.
func (g simSide) Step(ctx context.Context, step *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error) {
	if !g.driver.wait() {
		return nil, errLost
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if g.driver.ablation == "read before the fence" {
		switch step.GetStep() {
		case raftlogv1.MoveStep_STEP_FENCE:
			return &nodev1.StepMoveResponse{}, nil // the step will arrive late
		case raftlogv1.MoveStep_STEP_SEAL:
			fence := proto.CloneOf(step)
			fence.Step = raftlogv1.MoveStep_STEP_FENCE
			_, _ = g.driver.take(simStep{g.group, fence})
		}
	}
	answer, err := g.driver.send(g.group, step)
	if err == nil && g.group == g.driver.group { // the driver gets the response only after its replica has applied the step
		_, err = g.group.apply(g.driver.replica, len(g.group.log))
	}
	return answer, err
}

// Digest implements moves.Group.
func (g simSide) Digest(ctx context.Context, operation uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error) {
	if !g.driver.wait() {
		return nil, errLost
	}
	leader := g.group.replicas[g.group.leader]
	if _, err := g.group.apply(leader, len(g.group.log)); err != nil {
		return nil, err
	}
	answer, err := leader.machine.Lookup(statemachine.DigestMove{Context: ctx, Operation: operation, Span: span})
	if err != nil {
		return nil, err
	}
	return answer.(*nodev1.DigestMoveResponse), nil
}

// Watch implements moves.Source.
func (g simSide) Watch(of *clusterv1.Range, operation uint64) (*statemachine.Watch, error) {
	return g.driver.replica.machine.Watch(of, operation), nil
}

// settleMoves runs the current move to completion.
func (s *transferSim) settleMoves() {
	s.moves.calm = true
	for range math.MaxInt16 {
		if s.moves.operation == nil {
			s.endDrivers(nil)
			return
		}
		s.moveOn()
	}
	s.failf("operation %v does not end", s.moves.operation)
}
