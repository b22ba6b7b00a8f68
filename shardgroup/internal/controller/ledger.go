package controller

import (
	"cmp"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ledger holds the controller's in-memory state of unfinished moves. A new leader of the directory rebuilds that state. It learns a
// move's progress from its next call to the groups, and repeats the step that tells the range's final owner to serve the range.
type ledger struct {
	mu    sync.Mutex
	moves map[uint64]*remembered
}

type remembered struct {
	progress *clusterv1.MoveProgress
	// settled is the move's outcome, once the group that owns the range has applied it.
	settled clusterv1.Operation_State
	// held is set if the move is paused and the range is known to accept writes, because nothing has been copied since the pause took effect.
	held bool
	// failure is the error of the last step, or empty if that step succeeded.
	failure string
}

func newLedger() *ledger { return &ledger{moves: map[uint64]*remembered{}} }

// of returns the state of a move, and creates it if necessary. The caller holds l.mu.
func (l *ledger) of(move *clusterv1.Operation) *remembered {
	known := l.moves[move.GetOperationId()]
	if known == nil {
		known = &remembered{}
		l.moves[move.GetOperationId()] = known
	}
	return known
}

// hear records the progress of a copy.
func (l *ledger) hear(move *clusterv1.Operation, progress *clusterv1.MoveProgress) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of(move).progress = proto.CloneOf(progress)
}

// begin records that a copy has started but has not reported progress yet.
func (l *ledger) begin(move *clusterv1.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.of(move); known.progress == nil {
		known.progress = &clusterv1.MoveProgress{Phase: "copying"}
	}
}

// hold records whether the range of a paused move is known to accept writes.
func (l *ledger) hold(move *clusterv1.Operation, held bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of(move).held = held
}

func (l *ledger) isHeld(move *clusterv1.Operation) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.moves[move.GetOperationId()]
	return known != nil && known.held
}

// waited adds to a move's progress the time for which writes were blocked after the copy was complete.
func (l *ledger) waited(move *clusterv1.Operation, pause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.of(move)
	known.progress = cmp.Or(known.progress, &clusterv1.MoveProgress{})
	known.progress.WritePause += int64(pause)
}

func (l *ledger) settle(move *clusterv1.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of(move).settled = move.GetState()
}

func (l *ledger) isSettled(move *clusterv1.Operation) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.moves[move.GetOperationId()]
	return known != nil && known.settled == move.GetState()
}

// took records the result of a step. It reports whether the step is the first failure after a success.
func (l *ledger) took(move *clusterv1.Operation, err error) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.of(move)
	was := known.failure
	known.failure = ""
	if err != nil {
		known.failure = err.Error()
	}
	return err != nil && was == ""
}

// keep drops the state of all moves that have ended.
func (l *ledger) keep(operations []*clusterv1.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kept := map[uint64]*remembered{}
	for _, op := range operations {
		if known := l.moves[op.GetOperationId()]; known != nil && !op.Ended() {
			kept[op.GetOperationId()] = known
		}
	}
	l.moves = kept
}

// withProgress returns the operations, with the progress of unfinished moves filled in.
func (l *ledger) withProgress(operations []*clusterv1.Operation) []*clusterv1.Operation {
	l.mu.Lock()
	defer l.mu.Unlock()
	told := make([]*clusterv1.Operation, len(operations))
	for i, op := range operations {
		told[i] = op
		if op.GetKind() != clusterv1.Operation_KIND_MOVE || op.Ended() {
			continue
		}
		known := cmp.Or(l.moves[op.GetOperationId()], &remembered{})
		told[i] = proto.CloneOf(op) // clone, because the directory's record is shared
		told[i].Progress = known.describe(op)
	}
	return told
}

func (r *remembered) describe(move *clusterv1.Operation) *clusterv1.MoveProgress {
	progress := &clusterv1.MoveProgress{Phase: "waiting for its turn"}
	if r.progress != nil {
		progress = proto.CloneOf(r.progress)
	}
	if state := move.GetState(); state != clusterv1.Operation_STATE_RUNNING {
		progress.Waits = "" // the copy is over, so its reason for waiting no longer applies
		progress.Phase = "handing over"
		if r.settled == state {
			progress.Phase = "removing the unused copy of the range"
		}
	}
	progress.Waits = cmp.Or(r.failure, progress.GetWaits())
	if move.GetPaused() {
		progress.Waits = "paused"
	}
	return progress
}
