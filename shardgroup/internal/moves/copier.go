package moves

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// Group is the source or the target group of a move.
type Group interface {
	Step(context.Context, *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error)
	// Digest returns a checksum of the group's rows in a span of the range.
	Digest(ctx context.Context, operation uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error)
}

// Source is a replica of the group that currently owns the range. By the time it responds to a step, it has applied that step.
type Source interface {
	Group
	Watch(of *clusterv1.Range, operation uint64) (*statemachine.Watch, error)
}

// CopyOptions holds the limits of a copy.
type CopyOptions struct {
	// ChunkBytes limits the rows in one command.
	ChunkBytes int
	// CheckBytes is the amount of data that one digest comparison covers.
	CheckBytes int
	// FollowEach is how often changed rows are sent while the bulk copy and the digest check run. With 0, they are sent only afterwards.
	FollowEach time.Duration
	// The source is fenced (refuses writes to the range) once one round of sending changed rows has at most FenceRows rows.
	FenceRows int
	// FenceTimeout limits how long the source may be fenced while the last rows are sent, at first.
	FenceTimeout time.Duration
	// Attempts is how many copies may end in a digest mismatch before the move is abandoned.
	Attempts int
	// Now, Pause and WithTimeout let tests simulate time. Pause must return when its context ends.
	Now         func() time.Time
	Pause       func(context.Context, time.Duration)
	WithTimeout func(context.Context, time.Duration) (context.Context, context.CancelFunc)
}

// CopyDefaults returns the options of a node.
func CopyDefaults() CopyOptions {
	return CopyOptions{
		ChunkBytes: 512 << 10, CheckBytes: 1 << 20, FollowEach: 250 * time.Millisecond, FenceRows: 200, FenceTimeout: time.Second, Attempts: 3,
		Now: time.Now, WithTimeout: context.WithTimeout, Pause: func(ctx context.Context, d time.Duration) { loops.Pause(ctx, d) },
	}
}

// Copier copies one range to another group. It is not safe for concurrent use.
type Copier struct {
	// life ends when the leadership under which the copy runs ends.
	life           context.Context
	options        CopyOptions
	operation      *clusterv1.Operation
	source, target Group
	origin         Source

	// begun is set once both groups have accepted the number of the current copy attempt, which is held in step.
	begun bool
	step  *raftlogv1.MoveStep
	// received is the number of this copier's last attempt that the target group is known to have accepted.
	received uint64
	// fenced is set while the source may be refusing writes.
	fenced bool
	// watch tracks changes to the rows that have been sent, in this copy or earlier copies. It is nil if nothing has been sent.
	watch *statemachine.Watch
	state *statemachine.RangeState
	// The bulk copy has been sent up to the row named after, and the checksums of source and target have matched up to the row named same.
	after, same    []byte
	whole, checked bool
	// rounds counts how many times changed rows were sent since the checksums were last compared in full.
	rounds int
	// setbacks counts the rounds that were too slow for a fence. A fence that times out counts as fenceRounds of them.
	setbacks int
	// unsent has the changed rows that the target may not have yet.
	unsent []*raftlogv1.MovedRow
	// chunk is the size of a chunk that was sent but not confirmed, or 0 if there is none. It is kept so that a retry sends the same rows.
	chunk    int
	wrong    int
	progress *clusterv1.MoveProgress
	began    time.Time

	pace Pace
	// worked is the duration of the last piece of work, and owed is the pause that is due before the next one.
	worked, owed time.Duration
	// free is the number of rows that may be sent without a pause. It grows with the rows that clients write to the part that is not copied yet, so that they
	// cannot add work faster than the throttled copy does it.
	free int
	// called is when Run was called, and followed is when the target last had all changed rows.
	called, followed time.Time
}

// NewCopier returns a copier for a running move. The context must end when the leadership ends. The caller must call Close.
func NewCopier(life context.Context, operation *clusterv1.Operation, source Source, target Group, options CopyOptions) *Copier {
	return &Copier{life: life, options: options, operation: operation, source: source, origin: source, target: target, progress: &clusterv1.MoveProgress{}}
}

// Outcome is the state in which a copy has stopped. The zero value means that the copy is not finished.
type Outcome struct {
	// Sealed means that the target has all rows, and that the source has stopped serving the range until the directory decides the move's outcome.
	Sealed bool
	// Refusal is the reason why the range cannot be moved at all.
	Refusal string
	// Obstacle is another move whose leftovers in the target block this move.
	Obstacle *raftlogv1.Move
}

var errWrong = errors.New("the target's rows differ from the rows that were sent")

// Run continues the copy until it is complete, the time slice or the context ends, or an error occurs. Afterwards the source accepts
// writes, unless it is sealed.
func (c *Copier) Run(ctx context.Context) (Outcome, error) {
	c.called = c.options.Now()
	for {
		outcome, err := c.run(ctx)
		switch {
		case err == nil || errors.Is(err, errSliceOver):
			return outcome, nil
		case errors.Is(err, errWrong):
			c.wrong++
			if c.wrong >= c.options.Attempts {
				return Outcome{Refusal: fmt.Sprintf("%s; this happened in %d attempts to copy the range: report this as a bug", err, c.wrong)}, nil
			}
			c.drop()
		case errors.Is(err, statemachine.ErrWatchLost):
			c.drop()
		default:
			return outcome, err // the next call continues after the rows already sent
		}
		if ctx.Err() != nil {
			return Outcome{}, ctx.Err()
		}
	}
}

func (c *Copier) run(ctx context.Context) (_ Outcome, err error) {
	defer kv.Unreadable(&err)
	if !c.begun {
		if outcome, err := c.begin(ctx); err != nil || outcome != (Outcome{}) {
			return outcome, err
		}
	}
	if c.watch == nil {
		if err := c.follow(); err != nil {
			return Outcome{}, err
		}
	}
	if err := c.sendWhole(ctx); err != nil {
		return Outcome{}, err
	}
	for {
		began := c.options.Now()
		rows, err := c.sendChanges(ctx)
		if err != nil {
			return Outcome{}, err
		}
		if !c.checked {
			if err := c.check(ctx); err != nil {
				return Outcome{}, err
			}
			continue
		}
		if c.few(rows, c.options.Now().Sub(began)) {
			return c.finish()
		}
		if err := c.over(ctx); err != nil {
			return Outcome{}, err
		}
	}
}

// few reports whether the last round of changed rows was small enough to block writes at the source (fence it) while the remaining rows are sent. The
// threshold on the number of rows grows if changes keep coming, but the round must always take much less time than the fence may.
func (c *Copier) few(rows int, took time.Duration) bool {
	c.rounds++
	if took > c.fenceTimeout()/4 {
		c.setbacks++
		c.progress.Waits = "the range changes faster than it can be copied: the move will finish when the write rate drops"
		return false
	}
	return rows <= c.options.FenceRows<<min(c.rounds/fenceRounds, 16)
}

// fenceTimeout grows to four times FenceTimeout while the move gets no further. One longer pause costs clients less
// than many that end in nothing, or than an overload that lasts.
func (c *Copier) fenceTimeout() time.Duration {
	return c.options.FenceTimeout << min(c.setbacks/fenceRounds, 2)
}

// fenceRounds is the number of rounds after which the row threshold for fencing doubles.
const fenceRounds = 8

// number returns a number for a new copy attempt. It is higher than both the given number and this copier's previous one.
func (c *Copier) number(known uint64) uint64 {
	return max(uint64(c.options.Now().UnixNano()), c.step.GetCopy()+1, known+1)
}

// Hold makes the source accept writes, even if an earlier copier left them blocked. It copies nothing.
func (c *Copier) Hold(ctx context.Context) (Outcome, error) {
	c.begun = false
	return c.open(ctx, 0)
}

// open starts a copy attempt at the source group, and gives it a higher number than all known attempts.
func (c *Copier) open(ctx context.Context, known uint64) (Outcome, error) {
	for ctx.Err() == nil {
		c.step = &raftlogv1.MoveStep{
			OperationId: c.operation.GetOperationId(), Copy: c.number(known),
			Before: withoutOperation(c.operation.GetBefore()[0]), After: withoutOperation(c.operation.GetAfter()[0]),
		}
		opened, err := c.take(ctx, c.source, raftlogv1.MoveStep_STEP_OPEN, nil)
		present := opened.GetOutcome().GetMove()
		switch {
		case err != nil:
			return Outcome{}, err
		case present.GetState() == raftlogv1.Move_STATE_SEALED:
			return Outcome{Sealed: true}, nil
		case opened.GetAlready() || outrun(opened, c.step):
			known = present.GetCopy() // the number came from another copier, whose clock may be ahead
			continue
		}
		c.fenced = false
		if opened.GetRefusal() != "" { // the move's outcome has already been decided
			return Outcome{}, errors.New(opened.GetRefusal())
		}
		return Outcome{}, nil
	}
	return Outcome{}, ctx.Err()
}

// begin starts a new copy in both groups, which ends the copies of all other copiers. The rows that this copier has already sent stay
// valid.
func (c *Copier) begin(ctx context.Context) (Outcome, error) {
	c.progress.Phase = "beginning"
	for known := uint64(0); ctx.Err() == nil; {
		if outcome, err := c.open(ctx, known); err != nil || outcome.Sealed {
			return outcome, err
		}
		taken, err := c.take(ctx, c.target, raftlogv1.MoveStep_STEP_RECEIVE, nil)
		switch {
		case err != nil:
			return Outcome{}, err
		case taken.GetRefusal() == "":
			// Another copier may have overwritten this copier's rows with older rows, so compare the digests again.
			if taken.GetOutcome().GetReceived() != c.received {
				c.same, c.checked = nil, false
			}
			c.begun, c.received = true, c.step.GetCopy()
			return Outcome{}, nil
		case taken.GetOutcome().GetObstacle() != 0:
			return Outcome{Obstacle: taken.GetOutcome().GetMove()}, nil
		case taken.GetOutcome().GetReceived() < c.step.GetCopy():
			return Outcome{}, errors.New(taken.GetRefusal())
		}
		known = taken.GetOutcome().GetReceived()
	}
	return Outcome{}, ctx.Err()
}

// outrun reports whether a copy attempt was refused because another attempt with a higher number has started.
func outrun(opened *nodev1.StepMoveResponse, step *raftlogv1.MoveStep) bool {
	present := opened.GetOutcome().GetMove()
	return opened.GetRefusal() != "" && present.GetState() != raftlogv1.Move_STATE_LEAVING && present.GetCopy() > step.GetCopy()
}

// follow starts to watch the source for changes, and restarts the bulk copy from the first row.
func (c *Copier) follow() error {
	var err error
	if c.watch, err = c.origin.Watch(c.step.GetBefore(), c.step.GetOperationId()); err != nil {
		return err
	}
	c.after, c.same, c.whole, c.checked, c.rounds, c.unsent, c.began = nil, nil, false, false, 0, nil, c.options.Now()
	c.progress, c.chunk, c.free, c.followed = &clusterv1.MoveProgress{}, 0, 0, c.began
	return c.next()
}

func withoutOperation(r *clusterv1.Range) *clusterv1.Range {
	r = proto.CloneOf(r)
	r.OperationId = 0 // groups store their ranges without the operation id
	return r
}

// take sends a step of the copy to a group.
func (c *Copier) take(ctx context.Context, group Group, kind raftlogv1.MoveStep_Step, change func(*raftlogv1.MoveStep)) (*nodev1.StepMoveResponse, error) {
	step := &raftlogv1.MoveStep{Step: kind, OperationId: c.step.GetOperationId(), Before: c.step.GetBefore(), After: c.step.GetAfter(), Copy: c.step.GetCopy()}
	if change != nil {
		change(step)
	}
	return group.Step(ctx, step)
}

// must is like take, but a refusal ends the copy. A refusal means that another copier has started, or that the move's outcome has been decided.
func (c *Copier) must(ctx context.Context, group Group, kind raftlogv1.MoveStep_Step, change func(*raftlogv1.MoveStep)) (*nodev1.StepMoveResponse, error) {
	answer, err := c.take(ctx, group, kind, change)
	if err == nil && answer.GetRefusal() != "" {
		c.drop()
		err = errors.New(answer.GetRefusal())
	}
	return answer, err
}

// next switches to a new snapshot of the source's state. If that fails, the copy must start over.
func (c *Copier) next() error {
	c.release()
	state, err := c.watch.Next()
	if err != nil {
		c.drop()
		return err
	}
	c.state, c.free = state, c.free+state.Changes()
	if !c.whole {
		state.SentUpTo(c.after)
		c.free -= state.Changes()
	}
	return nil
}

func (c *Copier) release() {
	if c.state != nil {
		_ = c.state.Close() // the transaction is read-only
		c.state = nil
	}
}

// drop discards the copier's progress, so that the next Run starts over.
func (c *Copier) drop() {
	c.begun = false
	c.release()
	if c.watch != nil {
		c.watch.End()
		c.watch = nil
	}
}

// Close releases the copier. The rows that it has sent stay in the target until the next copy starts.
func (c *Copier) Close() { c.drop() }

// finish blocks writes at the source (FENCE), sends the last rows, and then stops the source from serving the range (SEAL). It ignores the caller's context,
// because a cancellation must not leave writes blocked.
func (c *Copier) finish() (Outcome, error) {
	c.progress.Phase = "switching over"
	short, cancel := c.options.WithTimeout(c.life, c.fenceTimeout())
	defer cancel()
	c.fenced = true
	err := c.fence(short)
	if err == nil {
		_, err = c.must(short, c.source, raftlogv1.MoveStep_STEP_SEAL, nil)
	}
	if err == nil {
		c.drop()
		return Outcome{Sealed: true}, nil
	}
	if deadline, limited := short.Deadline(); limited && time.Until(deadline) < c.fenceTimeout()/2 {
		c.setbacks += fenceRounds // More time would not have prevented an early failure.
	}
	outcome, err := c.reopen(err)
	if err != nil { // The writes that have queued up behind the fence must drain before the next one.
		c.options.Pause(c.life, c.fenceTimeout()/2)
	}
	return outcome, err
}

func (c *Copier) fence(ctx context.Context) error {
	answer, err := c.must(ctx, c.source, raftlogv1.MoveStep_STEP_FENCE, nil)
	if err != nil {
		return err
	}
	if err := c.next(); err != nil {
		return err
	}
	if _, err := c.sendChanges(ctx); err != nil {
		return err
	}
	number := c.step.GetNumber()
	_, err = c.must(ctx, c.target, raftlogv1.MoveStep_STEP_COMPLETE, func(s *raftlogv1.MoveStep) {
		s.Number, s.Marks = number, answer.GetOutcome().GetMarks()
	})
	return err
}

// reopen makes the fenced source accept writes again. It does so by starting a new copy attempt, which keeps the progress made so far.
// The source may turn out to be sealed, if SEAL was applied but its response was lost. reopen retries until the source responds. If
// the leadership ends first, the next leader lifts the fence.
func (c *Copier) reopen(cause error) (Outcome, error) {
	for c.begun = false; c.fenced && c.life.Err() == nil; c.options.Pause(c.life, reopenPause) {
		if outcome, _ := c.begin(c.life); outcome.Sealed {
			return outcome, nil
		}
	}
	if c.fenced {
		return Outcome{}, fmt.Errorf("the range may refuse writes until its group has a leader: %w", cause)
	}
	return Outcome{}, fmt.Errorf("finishing the copy failed, and the range accepts writes again: %w", cause)
}

// reopenPause is the delay between attempts to make the source accept writes again.
const reopenPause = 20 * time.Millisecond
