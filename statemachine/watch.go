package statemachine

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/storage/kv"
)

// watchedMax bounds the names that a watch keeps, some 100 MB of them.
const watchedMax = 1 << 20

// ErrWatchLost means that more has changed than a watch can keep: the copy must begin anew.
var ErrWatchLost = errors.New("more has changed than can be kept in memory")

// Watch notes what changes in a range, so that a copy of it can be brought up to date. It lives
// in memory: who copies begins anew after a restart. It is for one goroutine.
type Watch struct {
	machine   *Machine
	of        *clusterv1.Range
	operation uint64
	// Under the machine's applying.
	names map[string]struct{}
	fault error
}

// Watch begins to watch a range that an operation moves. End must follow.
func (m *Machine) Watch(of *clusterv1.Range, operation uint64) *Watch {
	w := &Watch{machine: m, of: of, operation: operation, names: map[string]struct{}{}}
	m.applying.Lock()
	defer m.applying.Unlock()
	m.watches = append(m.watches, w)
	return w
}

// End stops the watch.
func (w *Watch) End() {
	w.machine.applying.Lock()
	defer w.machine.applying.Unlock()
	w.machine.watches = slices.DeleteFunc(w.machine.watches, func(other *Watch) bool { return other == w })
}

// follow tells the watches of what a transaction writes.
func (m *Machine) follow(tx *kv.Tx) {
	if len(m.watches) == 0 {
		return
	}
	tx.Follow(func(change kv.Change) {
		for _, w := range m.watches {
			w.note(tx, change)
		}
	})
}

func (w *Watch) note(tx *kv.Tx, change kv.Change) {
	if w.fault != nil {
		return
	}
	err := moves.Changed(moves.Sent(tx, w.of, w.operation), change, func(name []byte) { w.names[string(name)] = struct{}{} })
	if err == nil && len(w.names) > watchedMax {
		err = ErrWatchLost
	}
	if err != nil {
		w.fault, w.names = err, nil
	}
}

// RangeState is one state of a range that is copied.
type RangeState struct {
	tx   *kv.Tx
	rows moves.Rows
	// Names of rows that have changed after the state before, in order.
	changed []string
	// See SentUpTo; nil for all.
	last []byte
}

// Next returns the present state of the range, with what has changed since the last call. Close
// must follow.
func (w *Watch) Next() (*RangeState, error) {
	w.machine.applying.Lock()
	defer w.machine.applying.Unlock()
	if w.fault != nil {
		return nil, w.fault
	}
	tx, err := w.machine.db.Begin(false)
	if err != nil {
		return nil, err
	}
	state := &RangeState{tx: tx, rows: moves.Sent(tx, w.of, w.operation), changed: slices.Sorted(maps.Keys(w.names))}
	w.names = map[string]struct{}{}
	return state, nil
}

// Close ends the use of the state.
func (s *RangeState) Close() error { return s.tx.Rollback() }

// SentUpTo leaves out the changes of rows behind a name: they were not sent yet, and Whole reads them as they are.
func (s *RangeState) SentUpTo(last []byte) {
	behind, _ := slices.BinarySearch(s.changed, string(last)+"\x00")
	s.changed, s.last = s.changed[:behind], last
}

// Changes returns how many rows have changed.
func (s *RangeState) Changes() int { return len(s.changed) }

// rowCost is what a row costs beside its bytes, counted as bytes: one command could have ten times as
// many small rows as large ones otherwise, and the other group would do nothing else for that long.
const rowCost = 256

// digestCost is the same for a row that is only read.
const digestCost = 64

func costOf(name, value []byte) int { return len(name) + len(value) + rowCost }

// Whole returns rows behind a name, of about so many bytes, and the span that they are all of: its end
// is empty with the last ones.
func (s *RangeState) Whole(after []byte, size int) ([]*raftlogv1.MovedRow, *raftlogv1.MovedSpan, error) {
	span := &raftlogv1.MovedSpan{After: after}
	var rows []*raftlogv1.MovedRow
	for row, err := range s.rows.After(after) {
		if err != nil {
			return nil, nil, err
		}
		if size <= 0 {
			span.To = rows[len(rows)-1].GetName()
			break
		}
		rows = append(rows, &raftlogv1.MovedRow{Name: row.Name, Value: row.Value})
		size -= costOf(row.Name, row.Value)
	}
	return rows, span, nil
}

// Changed returns rows that have changed, of about so many bytes, and goes on behind them with the
// next call. There are no more if it returns none.
func (s *RangeState) Changed(size int) ([]*raftlogv1.MovedRow, error) {
	var rows []*raftlogv1.MovedRow
	for size > 0 && len(s.changed) > 0 {
		name := []byte(s.changed[0])
		if moves.IsShard(name) { // it went, and may have been made again
			rows = append(rows, &raftlogv1.MovedRow{Name: name, Gone: true})
			for row, err := range s.rows.Shard(name) {
				if err != nil {
					return nil, err
				}
				if s.last != nil && bytes.Compare(row.Name, s.last) > 0 {
					break
				}
				rows = append(rows, &raftlogv1.MovedRow{Name: row.Name, Value: row.Value})
				size -= costOf(row.Name, row.Value)
			}
			for len(s.changed) > 0 && bytes.HasPrefix([]byte(s.changed[0]), name) {
				s.changed = s.changed[1:]
			}
			continue
		}
		s.changed = s.changed[1:]
		value, err := s.rows.Get(name)
		if err != nil {
			return nil, err
		}
		rows = append(rows, &raftlogv1.MovedRow{Name: name, Value: value, Gone: value == nil})
		size -= costOf(name, value)
	}
	return rows, nil
}

// Digest sums up rows behind a name, of about so many bytes, and returns the span that they are all of: its
// end is empty with the last ones.
func (s *RangeState) Digest(ctx context.Context, after []byte, size int) (*nodev1.DigestMoveResponse, *raftlogv1.MovedSpan, error) {
	span := &raftlogv1.MovedSpan{After: after}
	answer, err := digestRows(ctx, s.rows, span, size)
	return answer, span, err
}

// digestRows sums up the rows of a span, which ends early if they take more than so many bytes.
func digestRows(ctx context.Context, rows moves.Rows, span *raftlogv1.MovedSpan, size int) (*nodev1.DigestMoveResponse, error) {
	answer, digest := &nodev1.DigestMoveResponse{}, moves.Digest{}
	var last []byte
	for row, err := range rows.Span(span.GetAfter(), span.GetTo()) {
		if err != nil {
			return nil, err
		}
		if size <= 0 {
			span.To = last
			break
		}
		size -= len(row.Name) + len(row.Value) + digestCost
		last = append(last[:0], row.Name...)
		digest.Add(row)
		if answer.Rows++; answer.Rows%1024 == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	answer.Digest = digest.Bytes()
	return answer, nil
}

// DigestMove sums up what the group has of a range that moves: a *nodev1.DigestMoveResponse.
type DigestMove struct {
	Context   context.Context
	Operation uint64
	Span      *raftlogv1.MovedSpan
}

// ErrNoMove means that a group takes no part in a move, or not any more.
var ErrNoMove = errors.New("the group takes no part in the move")

func (q DigestMove) read(v *view) (any, error) {
	for _, m := range v.moves {
		if m.GetOperationId() == q.Operation {
			return digestRows(q.Context, moves.Held(v.tx, m.GetBefore(), q.Operation), q.Span, math.MaxInt)
		}
	}
	return nil, ErrNoMove
}

// ShareCopied estimates which part of a range lies before a row, by its name.
func ShareCopied(of *clusterv1.Range, name []byte) float64 { return moves.Share(of, name) }
