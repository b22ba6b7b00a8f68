package statemachine

import (
	"bytes"
	"errors"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/deletions"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/statemachine/ranges"
	"github.com/skerrydb/skerry/statemachine/tombstones"
)

// purgedRows bounds the rows that one command removes, so that an apply stays short.
const purgedRows = 2000

// moveRange takes a step of a range's move.
func moveRange(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	step := &raftlogv1.MoveStep{}
	if err := step.UnmarshalVT(command.GetPayload()); err != nil {
		return results.Invalid(err), nil
	}
	if u.header.groupID == 0 {
		return u.owns(nil), nil
	}
	verdict := moves.Rules{}.Decide(moves.Group{ID: u.header.groupID, Ranges: u.ranges, Moves: u.moves, Received: u.received}, step)
	outcome := &raftlogv1.MoveOutcome{Move: verdict.Move, Obstacle: verdict.Obstacle}
	switch step.GetStep() {
	case raftlogv1.MoveStep_STEP_FENCE:
		var err error
		if outcome.Marks, err = u.marks(step.GetBefore().GetKeyspace()); err != nil {
			return nil, err
		}
	case raftlogv1.MoveStep_STEP_RECEIVE:
		outcome.Received = u.received
	}
	result := results.OK()
	switch {
	case verdict.Refusal != "":
		result = results.Conflict("%s", verdict.Refusal)
	case verdict.Already:
		result = results.Already()
	default:
		if err := u.move(step, verdict, outcome); err != nil {
			return nil, err
		}
	}
	var err error
	result.Payload, err = outcome.MarshalVT()
	return result, err
}

// move carries a step out that was not refused.
func (u *update) move(step *raftlogv1.MoveStep, verdict moves.Verdict, outcome *raftlogv1.MoveOutcome) error {
	switch step.GetStep() {
	case raftlogv1.MoveStep_STEP_RECEIVE:
		if err := moves.Receive(u.tx, step.GetCopy()); err != nil {
			return err
		}
		if !outcome.GetMove().GetAgain() { // what came with an earlier copy counts
			if err := u.clear(step.GetAfter()); err != nil {
				return err
			}
		}
	case raftlogv1.MoveStep_STEP_ROWS:
		whole := step.GetWhole()
		if !outcome.GetMove().GetAgain() {
			whole = nil // nothing was there: looking would take longer than writing
		}
		if err := u.changeRows(step, func(w *moves.Writer) (err error) {
			outcome.More, err = w.Take(step.GetRows(), whole, purgedRows)
			return err
		}); err != nil {
			return err
		}
		if outcome.More { // the step was not taken yet
			outcome.Move = proto.CloneOf(outcome.GetMove())
			outcome.Move.Number--
		}
	case raftlogv1.MoveStep_STEP_PURGE:
		left := proto.CloneOf(outcome.GetMove())
		if err := u.changeRows(step, func(w *moves.Writer) (err error) {
			left.Purged, err = w.Purge(left.GetPurged(), purgedRows)
			return err
		}); err != nil {
			return err
		}
		if outcome.Move, outcome.More = left, left.Purged != nil; !outcome.More {
			outcome.Move = nil
		}
	case raftlogv1.MoveStep_STEP_OWN:
		marks := u.marksOf(step.GetOperationId())
		u.header.lastToken = max(u.header.lastToken, marks.GetLastToken())
		u.header.logTime = max(u.header.logTime, marks.GetLogTime())
		if err := u.retainMoved(marks); err != nil {
			return err
		}
		if err := u.adoptJobs(step.GetAfter(), marks); err != nil {
			return err
		}
	}
	if verdict.Lost != nil || verdict.Gained != nil {
		if err := u.exchange(verdict.Lost, verdict.Gained); err != nil {
			return err
		}
	}
	if err := moves.Store(u.tx, step.GetOperationId(), outcome.GetMove()); err != nil {
		return err
	}
	var err error
	u.moves, u.received, err = moves.Load(u.tx)
	return err
}

// marks are what another group must know that takes over a range.
func (u *update) marks(keyspace clusterv1.Keyspace) (*raftlogv1.MoveMarks, error) {
	record, err := loadRetention(u.tx)
	if err != nil {
		return nil, err
	}
	marks := &raftlogv1.MoveMarks{LastToken: u.header.lastToken, LogTime: u.header.logTime, RetainedAt: record.GetMark().GetAt(), Undone: record.GetUndone()}
	if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
		marks.DeletedAt, marks.Deletions, err = deletions.Summary(u.tx, keyspace)
	}
	return marks, err
}

// adoptJobs takes over jobs of segments. Whether a job knows of a deletion is told by when both came
// to their group, and deletions come to each group at another time. So a job that knows of all
// goes on as if it had begun here and now, and others are taken apart: their sources wait again.
func (u *update) adoptJobs(of *clusterv1.Range, marks *raftlogv1.MoveMarks) error {
	if of.GetKeyspace() != clusterv1.Keyspace_KEYSPACE_STREAM {
		return nil
	}
	_, known, err := deletions.Summary(u.tx, of.GetKeyspace())
	if err != nil {
		return err
	}
	if known == nil {
		return nil // there are none on either side
	}
	came, err := u.jobsOf(of)
	if err != nil {
		return err
	}
	u.header.logTime++ // later than all deletions
	for _, was := range came {
		if was.GetCreatedAt() <= marks.GetDeletedAt() || !bytes.Equal(known, marks.GetDeletions()) {
			if err := u.takeApart(was); err != nil {
				return err
			}
			continue
		}
		is := proto.CloneOf(was)
		is.CreatedAt, is.Revision = u.header.logTime, u.header.applied
		if err := u.tables.jobs.Put(was, is); err != nil {
			return err
		}
	}
	return nil
}

// clear ends the jobs that the group has of a range which is about to come. It does not own the range,
// so they only carry tombstones, which wait again. They would be taken for jobs that came.
func (u *update) clear(of *clusterv1.Range) error {
	here, err := u.jobsOf(of)
	if err != nil {
		return err
	}
	for _, state := range here {
		if err := u.removeJob(state, nil); err != nil {
			return err
		}
	}
	return nil
}

// jobsOf returns the jobs of a range, by name.
func (u *update) jobsOf(of *clusterv1.Range) ([]*raftlogv1.JobState, error) {
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	var found []*raftlogv1.JobState
	err = tables.jobs.All(func(state *raftlogv1.JobState) error {
		keyspace, point := clusterv1.BlockPoint(state.GetJob().GetTenant(), state.GetJob().GetShard())
		if keyspace == of.GetKeyspace() && of.Contains(point) {
			found = append(found, state)
		}
		return nil
	})
	return found, err
}

// takeApart ends a job, and has its sources wait again.
func (u *update) takeApart(state *raftlogv1.JobState) error {
	job := state.GetJob()
	ids, err := parseIDs(job.GetSources())
	if err != nil {
		return err
	}
	for _, id := range ids {
		present, err := u.hasBlock(job.GetTenant(), job.GetShard(), id)
		if present {
			err = u.enqueue(keyOf(job), id, u.header.logTime)
		}
		if err != nil {
			return err
		}
	}
	return u.removeJob(state, nil)
}

// retainMoved has retention take data that moved here for what it has seen before. Otherwise it
// would remove that data without asking if a period has become shorter meanwhile, or if an operator
// had brought it back.
func (u *update) retainMoved(marks *raftlogv1.MoveMarks) error {
	record, err := loadRetention(u.tx)
	if err != nil {
		return err
	}
	record.Undone = max(record.GetUndone(), marks.GetUndone())
	at := marks.GetRetainedAt()
	if seen := record.GetMark().GetAt(); seen != 0 {
		at = seen
	}
	switch {
	case at != 0:
		record.Mark = &raftlogv1.RetentionMark{At: at, Seen: u.header.applied, Standing: record.GetMark().GetStanding()}
	case record.GetUndone() == 0:
		return nil // it has not begun on either side
	}
	return storeRetention(u, record)
}

func (u *update) marksOf(operation uint64) *raftlogv1.MoveMarks {
	for _, m := range u.moves {
		if m.GetOperationId() == operation {
			return m.GetMarks()
		}
	}
	return nil
}

// exchange takes a range from the group, and gives it another one. What is remembered of their
// points is void: rows come and go there without those who remember.
func (u *update) exchange(lost, gained *clusterv1.Range) error {
	if err := u.settle(); err != nil {
		return err
	}
	if lost != nil {
		u.cache.Forget(lost)
		if err := ranges.Delete(u.tx, lost.GetRangeId()); err != nil {
			return err
		}
	}
	if gained != nil {
		u.cache.Forget(gained)
		if err := ranges.Put(u.tx, gained); err != nil {
			return err
		}
	}
	u.knownQueue, u.knownTombstones, u.knownReplaced = queue.NewKnown(), tombstones.NewKnown(), replaced.NewKnown()
	u.knownIssued = outbox.NewIssued()
	var err error
	u.ranges, err = ranges.Load(u.tx)
	return err
}

// settle writes all that was collected so far, and begins anew.
func (u *update) settle() error {
	if err := u.flush(); err != nil {
		return err
	}
	u.tables, u.index, u.heads = nil, index.NewWriter(u.tx, u.cache), heads.NewWriter(u.tx)
	u.index.Hide(u.deleted.Hidden())
	return nil
}

// changeRows changes rows of a range that is not the group's: it comes, or goes.
func (u *update) changeRows(step *raftlogv1.MoveStep, change func(*moves.Writer) error) error {
	if err := u.settle(); err != nil {
		return err
	}
	tables, err := u.openCompaction()
	if err != nil {
		return err
	}
	w := &moves.Writer{
		Tx: u.tx, Of: step.GetBefore(), Operation: step.GetOperationId(), Entry: u.header.applied, Now: u.header.logTime,
		Queue: tables.queue, Jobs: tables.jobs, Tombstones: tables.tombstones, Replaced: tables.replaced, Heads: u.heads,
	}
	if err := change(w); err != nil {
		return err
	}
	if err := u.enter(w.Format); err != nil {
		return err
	}
	u.header.blocks += w.Sums.Blocks
	u.header.objectBytes += w.Sums.ObjectBytes
	u.header.jobs += w.JobsAdded
	if !w.Deletions {
		return nil
	}
	u.header.logTime++ // what is decided from now on is later
	if u.deleted, err = deletions.Load(u.tx); err != nil {
		return err
	}
	u.index.Hide(u.deleted.Hidden())
	return nil
}

var errMoving = errors.New("its range is moving to another group, or has left this one")

// decides refuses what would change something of a range that comes, goes or is fenced. Commands that
// name no range ask, of all that they touch.
func (u *update) decides(tenant string, shard uint32) error {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	if moves.Settled(u.moves, keyspace, point) {
		return nil
	}
	return errMoving
}
