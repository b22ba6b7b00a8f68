package moves

import (
	"context"
	"fmt"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// copyPatience is how long a copy is kept for the next call: the directory's leader, or its
// successor, asks again within seconds, but not for a move that is paused.
const copyPatience = time.Minute

// copies copies ranges of a group to other groups while the node leads it.
type copies struct {
	moves *Moves
	group *raft.Replica

	mu sync.Mutex
	// Of the leadership; nil without one.
	tenure context.Context
	known  map[uint64]*copied
	calls  sync.WaitGroup
}

// copied is the copy of one operation.
type copied struct {
	turn   chan struct{} // full while a call works on it
	copier *Copier
	// Closes it if nobody asks any more.
	idle *time.Timer
}

// run lets ranges be copied until the leadership ends.
func (c *copies) run(ctx context.Context) {
	c.mu.Lock()
	c.tenure = ctx
	c.mu.Unlock()
	<-ctx.Done()
	c.mu.Lock()
	c.tenure = nil
	c.mu.Unlock()
	c.calls.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, one := range c.known {
		one.idle.Stop()
		one.copier.Close()
		delete(c.known, id)
	}
}

// enter returns the copy of an operation, a new one if there is none, and has the end of the
// leadership wait. leave must follow.
func (c *copies) enter(ctx context.Context, operation *clusterv1.Operation) (*copied, context.Context, error) {
	c.mu.Lock()
	if c.tenure == nil {
		c.mu.Unlock()
		return nil, nil, groups.ErrNotLeading
	}
	tenure, id := c.tenure, operation.GetOperationId()
	one := c.known[id]
	if one == nil {
		target := &other{peers: c.moves.options.Peers, group: operation.GetAfter()[0].GetGroupId()}
		options := CopyDefaults()
		if !c.moves.options.Cluster.Map().Proto().GetCluster().Supports(clusterv1.FeatureFollowingCopies) {
			options.FollowEach = 0 // nodes of the release before may stop if an index shard goes of which they have a part
		}
		one = &copied{turn: make(chan struct{}, 1), copier: NewCopier(tenure, operation, own{c.moves, c.group}, target, options)}
		one.idle = time.AfterFunc(copyPatience, func() { c.forget(id, one) })
		c.known[id] = one
	}
	c.calls.Add(1)
	c.mu.Unlock()
	select {
	case one.turn <- struct{}{}:
		one.idle.Stop()
		return one, tenure, nil
	case <-ctx.Done():
	case <-tenure.Done():
	}
	c.calls.Done()
	return nil, nil, fmt.Errorf("%w: another call copies the range", fault.ErrNotReady)
}

func (c *copies) leave(one *copied) {
	one.idle.Reset(copyPatience)
	<-one.turn
	c.calls.Done()
}

// forget ends a copy that no call works on.
func (c *copies) forget(id uint64, one *copied) {
	select {
	case one.turn <- struct{}{}:
	default:
		return // it is asked for again
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	one.copier.Close() // a call that came at this moment may have gone on without being known
	if c.known[id] == one {
		delete(c.known, id)
	}
	<-one.turn
}

// copyRange goes on with the copy of a range until it is complete or the time is over. While the
// move is paused, it only has the range take writes.
func (m *Moves) copyRange(ctx context.Context, request *nodev1.CopyRangeRequest) (*nodev1.CopyRangeResponse, error) {
	operation := request.GetOperation()
	if len(operation.GetBefore()) != 1 || len(operation.GetAfter()) != 1 || operation.GetKind() != clusterv1.Operation_KIND_MOVE {
		return nil, fmt.Errorf("%w: operation %d does not move a range", fault.ErrBadRequest, operation.GetOperationId())
	}
	if _, err := m.options.Groups.Data(operation.GetGroupId()); err != nil {
		return nil, err
	}
	found, _ := m.led.Load(operation.GetGroupId())
	led, leads := found.(*copies)
	if !leads {
		return nil, groups.ErrNotLeading
	}
	one, tenure, err := led.enter(ctx, operation)
	if err != nil {
		return nil, err
	}
	defer led.leave(one)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(tenure, cancel)()
	if deadline, limited := ctx.Deadline(); limited { // the answer must be in time
		var early context.CancelFunc
		ctx, early = context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/20))
		defer early()
	}
	if operation.GetPaused() {
		outcome, err := one.copier.Hold(ctx)
		return &nodev1.CopyRangeResponse{Sealed: outcome.Sealed}, err
	}
	before := one.copier.Progress()
	pace := Pace{Rest: request.GetRest(), BytesPerSecond: request.GetBytesPerSecond(), Slice: time.Duration(request.GetSlice())}
	if pace.Slice == 0 {
		pace.Rest = 1 // a leader of the release before sets no pace
	}
	one.copier.SetPace(pace)
	outcome, err := one.copier.Run(ctx)
	err = led.group.CheckRead(err) // a damaged replica loses the lead, and the next leader copies
	m.metrics.went(before, one.copier.Progress())
	response := &nodev1.CopyRangeResponse{Progress: one.copier.Progress(), Sealed: outcome.Sealed, Refusal: outcome.Refusal, Obstacle: outcome.Obstacle}
	if err != nil && ctx.Err() == nil {
		response.Progress.Waits = err.Error()
	}
	if tenure.Err() != nil && !outcome.Sealed {
		return nil, groups.ErrNotLeading
	}
	return response, nil
}

// own is the group that is copied.
type own struct {
	moves *Moves
	*raft.Replica
}

func (o own) Step(ctx context.Context, step *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error) {
	return o.moves.StepMove(ctx, &nodev1.StepMoveRequest{GroupId: o.GroupID, Step: step})
}

func (o own) Digest(ctx context.Context, operation uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error) {
	return o.moves.DigestMove(ctx, &nodev1.DigestMoveRequest{GroupId: o.GroupID, OperationId: operation, Span: span})
}

// other is the group that a range is copied to: any replica will do, and the next one after a
// failure.
type other struct {
	peers  peers.Peers
	group  uint64
	failed int
}

func (o *other) Step(ctx context.Context, step *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error) {
	return ask(ctx, o, func(ctx context.Context, node peers.Node) (*nodev1.StepMoveResponse, error) {
		return node.StepMove(ctx, &nodev1.StepMoveRequest{GroupId: o.group, Step: step})
	})
}

func (o *other) Digest(ctx context.Context, operation uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error) {
	return ask(ctx, o, func(ctx context.Context, node peers.Node) (*nodev1.DigestMoveResponse, error) {
		return node.DigestMove(ctx, &nodev1.DigestMoveRequest{GroupId: o.group, OperationId: operation, Span: span})
	})
}

func ask[T any](ctx context.Context, o *other, call func(context.Context, peers.Node) (T, error)) (T, error) {
	node, err := o.peers.ForGroup(o.group, o.failed)
	if err != nil {
		o.failed++
		var none T
		return none, err
	}
	ctx, cancel := context.WithTimeout(ctx, peers.ProposalTimeout)
	defer cancel()
	answer, err := call(ctx, node)
	if err != nil {
		o.failed++
		err = fmt.Errorf("group %d: %w", o.group, err)
	}
	return answer, err
}
