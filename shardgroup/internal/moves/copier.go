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

// Group is one side of a move.
type Group interface {
	Step(context.Context, *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error)
	// Digest sums up what the group has of a span of the range.
	Digest(ctx context.Context, operation uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error)
}

// Source is a replica of the range's group. What it answers is applied there already.
type Source interface {
	Group
	Watch(of *clusterv1.Range, operation uint64) (*statemachine.Watch, error)
}

// CopyOptions bound copies.
type CopyOptions struct {
	// Of one command with rows.
	ChunkBytes int
	// Compared at a time.
	CheckBytes int
	// How often changes are sent while rows are copied and checked; 0 for afterwards.
	FollowEach time.Duration
	// The source is fenced once so few rows have changed while the last ones were sent.
	FenceRows int
	// How long it may be fenced for the last rows.
	FenceTimeout time.Duration
	// Copies whose digest is wrong, before the move is given up.
	Attempts int
	// Time, of which tests have one of their own. Pause ends with the context.
	Now         func() time.Time
	Pause       func(context.Context, time.Duration)
	WithTimeout func(context.Context, time.Duration) (context.Context, context.CancelFunc)
}

// CopyDefaults returns the options of a node.
func CopyDefaults() CopyOptions {
	return CopyOptions{
		ChunkBytes: 512 << 10, CheckBytes: 1 << 20, FollowEach: 250 * time.Millisecond, FenceRows: 200, FenceTimeout: time.Second, Attempts: 3,
		Now: time.Now, Pause: loops.Pause, WithTimeout: context.WithTimeout,
	}
}

// Copier copies one range. It is for one goroutine.
type Copier struct {
	// Ends with the leadership that the copy belongs to.
	life           context.Context
	options        CopyOptions
	operation      *clusterv1.Operation
	source, target Group
	origin         Source

	// Both groups know of the copy that step names.
	begun bool
	step  *raftlogv1.MoveStep
	// The last copy of this driver that the target is known to have received.
	received uint64
	// The source may refuse writes.
	fenced bool
	// Of what was sent, in this copy or those before; nil for nothing.
	watch *statemachine.Watch
	state *statemachine.RangeState
	// All rows were sent once, up to this name; the digests agreed, up to that one.
	after, same    []byte
	whole, checked bool
	// Times that changes were sent since then.
	rounds int
	// Rows that have changed, and that the target may not have.
	unsent []*raftlogv1.MovedRow
	// Size of the rows behind after, while the target may or may not have them; else 0.
	chunk    int
	wrong    int
	progress *clusterv1.MoveProgress
	began    time.Time

	pace Pace
	// What the last piece of work took, and rest that is due before the next.
	worked, owed time.Duration
	// Rows that clients may have added to what is left to do: as many go without a rest.
	free int
	// When Run was called, and when the target had all changes.
	called, followed time.Time
}

// NewCopier returns a copier for a move that runs, during a leadership. Close must follow.
func NewCopier(life context.Context, operation *clusterv1.Operation, source Source, target Group, options CopyOptions) *Copier {
	return &Copier{life: life, options: options, operation: operation, source: source, origin: source, target: target, progress: &clusterv1.MoveProgress{}}
}

// Outcome is how far a copy is.
type Outcome struct {
	// The target has everything, and the source is sealed: the directory decides.
	Sealed bool
	// Why the range cannot be moved at all.
	Refusal string
	// What the target still has of another move.
	Obstacle *raftlogv1.Move
}

var errWrong = errors.New("the target does not have what was sent")

// Run goes on with the copy until it is complete, the slice or the context ends, or something fails. The source
// takes writes afterwards, but if it is sealed.
func (c *Copier) Run(ctx context.Context) (Outcome, error) {
	c.called = c.options.Now()
	for {
		outcome, err := c.run(ctx)
		switch {
		case err == nil || errors.Is(err, errSliceOver):
			return outcome, nil
		case errors.Is(err, errWrong):
			if c.wrong++; c.wrong >= c.options.Attempts {
				return Outcome{Refusal: fmt.Sprintf("%s, in %d copies: report this", err, c.wrong)}, nil
			}
			c.drop()
		case errors.Is(err, statemachine.ErrWatchLost):
			c.drop()
		default:
			return outcome, err // what was sent counts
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

// few tells whether so little has changed that clients may wait for the rest. If there is no end of
// changes, they wait longer, but never for as long as the fence may take.
func (c *Copier) few(rows int, took time.Duration) bool {
	c.rounds++
	if took > c.options.FenceTimeout/4 {
		c.progress.Waits = "the range changes faster than it can be copied: it moves once fewer blocks come"
		return false
	}
	return rows <= c.options.FenceRows<<min(c.rounds/fenceRounds, 16)
}

// After so many rounds twice as many rows may be left for the fence.
const fenceRounds = 8

// number returns one for a copy that is higher than all that are known.
func (c *Copier) number(known uint64) uint64 {
	return max(uint64(c.options.Now().UnixNano()), c.step.GetCopy()+1, known+1)
}

// Hold has the source take writes, whatever drivers before have left, and copies nothing.
func (c *Copier) Hold(ctx context.Context) (Outcome, error) {
	c.begun = false
	return c.open(ctx, 0)
}

// open begins a copy at the source, with a number above all that are known.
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
			known = present.GetCopy() // of another driver, whose clock may be ahead
			continue
		}
		c.fenced = false
		if opened.GetRefusal() != "" { // the move was decided
			return Outcome{}, errors.New(opened.GetRefusal())
		}
		return Outcome{}, nil
	}
	return Outcome{}, ctx.Err()
}

// begin begins a copy: all that others have begun are over. What this driver has sent counts.
func (c *Copier) begin(ctx context.Context) (Outcome, error) {
	c.phase("beginning")
	for known := uint64(0); ctx.Err() == nil; {
		if outcome, err := c.open(ctx, known); err != nil || outcome.Sealed {
			return outcome, err
		}
		taken, err := c.take(ctx, c.target, raftlogv1.MoveStep_STEP_RECEIVE, nil)
		switch {
		case err != nil:
			return Outcome{}, err
		case taken.GetRefusal() == "":
			// Another driver may have put older rows in place of those that this one has sent.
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

// outrun tells whether a copy was refused because a higher one has begun.
func outrun(opened *nodev1.StepMoveResponse, step *raftlogv1.MoveStep) bool {
	present := opened.GetOutcome().GetMove()
	return opened.GetRefusal() != "" && present.GetState() != raftlogv1.Move_STATE_LEAVING && present.GetCopy() > step.GetCopy()
}

// follow begins to watch the source, and to send all of it.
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
	r.OperationId = 0 // as groups know it
	return r
}

// take has a group take a step of the copy.
func (c *Copier) take(ctx context.Context, group Group, kind raftlogv1.MoveStep_Step, change func(*raftlogv1.MoveStep)) (*nodev1.StepMoveResponse, error) {
	step := &raftlogv1.MoveStep{Step: kind, OperationId: c.step.GetOperationId(), Before: c.step.GetBefore(), After: c.step.GetAfter(), Copy: c.step.GetCopy()}
	if change != nil {
		change(step)
	}
	return group.Step(ctx, step)
}

// must is take, but a refusal ends the copy: another driver has begun one, or the move was decided.
func (c *Copier) must(ctx context.Context, group Group, kind raftlogv1.MoveStep_Step, change func(*raftlogv1.MoveStep)) (*nodev1.StepMoveResponse, error) {
	answer, err := c.take(ctx, group, kind, change)
	if err == nil && answer.GetRefusal() != "" {
		c.drop()
		err = errors.New(answer.GetRefusal())
	}
	return answer, err
}

// next turns to the present state of the source. Without one there is nothing to go on with.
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
		_ = c.state.Close() // it has only read
		c.state = nil
	}
}

// drop forgets what was sent.
func (c *Copier) drop() {
	c.begun = false
	c.release()
	if c.watch != nil {
		c.watch.End()
		c.watch = nil
	}
}

// Close ends the copier. What it has sent stays until the next copy begins.
func (c *Copier) Close() { c.drop() }

// finish fences the source, sends the last rows and seals it. It does not end with the caller's
// context: the source must not stay fenced.
func (c *Copier) finish() (Outcome, error) {
	c.phase("switching over")
	short, cancel := c.options.WithTimeout(c.life, c.options.FenceTimeout)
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
	return c.reopen(err)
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

// reopen lets writes go on, by the beginning of another copy, which goes on where this one was.
// The source may be sealed after all, if only the answer was lost. It is told until it answers: if
// it has no leader, the leadership ends, and the next leader sees to it.
func (c *Copier) reopen(cause error) (Outcome, error) {
	for c.begun = false; c.fenced && c.life.Err() == nil; c.options.Pause(c.life, reopenPause) {
		if outcome, _ := c.begin(c.life); outcome.Sealed {
			return outcome, nil
		}
	}
	if c.fenced {
		return Outcome{}, fmt.Errorf("the range may be fenced until its group has a leader: %w", cause)
	}
	return Outcome{}, fmt.Errorf("the range takes writes again: %w", cause)
}

// How often a source is told to take writes again.
const reopenPause = 20 * time.Millisecond
