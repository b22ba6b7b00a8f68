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
	"github.com/skerrydb/skerry/statemachine/internal/outline"
	"github.com/skerrydb/skerry/storage/kv"
)

// watchedMax limits the row names that a watch keeps, to about 100 MB of memory.
const watchedMax = 1 << 20

// ErrWatchLost means that too many rows have changed for a watch to track. The copy must start over.
var ErrWatchLost = errors.New("too many rows changed while the range was being copied, so the changes cannot be tracked in memory")

// Watch tracks the rows that change in a range, so that a copy of the range can be brought up to date. It is kept only in memory,
// so a copy starts over after a restart. It is not safe for concurrent use.
type Watch struct {
	machine   *Machine
	of        *clusterv1.Range
	operation uint64
	// Machine.applying guards the following fields.
	names map[string]struct{}
	fault error
}

// Watch starts to watch a range that an operation is moving. The caller must call End.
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

// follow reports each write of a transaction to the active Watch values, and to the outlines.
func (m *Machine) follow(tx *kv.Tx, outlines *outline.Update) {
	if len(m.watches) == 0 && outlines == nil {
		return
	}
	tx.Follow(func(change kv.Change) {
		if outlines != nil {
			outlines.Note(change)
		}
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

// RangeState is a consistent view of a range that is being copied.
type RangeState struct {
	tx   *kv.Tx
	rows moves.Rows
	// changed holds the sorted names of the rows that have changed since the previous call of Watch.Next.
	changed []string
	// last is the name of the last row that was sent to the target group, or nil; see SentUpTo.
	last []byte
}

// Next returns the current state of the range, with the rows that have changed since the last call. The caller must close it.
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

// Close releases the state.
func (s *RangeState) Close() error { return s.tx.Rollback() }

// SentUpTo records the name of the last row that was sent to the target group, and drops the recorded changes of all later rows.
// Those rows were not sent yet, so RangeState.Whole will read their current values.
func (s *RangeState) SentUpTo(last []byte) {
	behind, _ := slices.BinarySearch(s.changed, string(last)+"\x00")
	s.changed, s.last = s.changed[:behind], last
}

// Changes returns how many rows have changed.
func (s *RangeState) Changes() int { return len(s.changed) }

// rowCost is added to each row's size, in bytes, when rows are counted towards a command's size limit. Without it, a command could
// hold ten times as many small rows as large ones, and applying it would block the target group that much longer.
const rowCost = 256

// digestCost takes the place of rowCost for a row that is only checksummed and not sent.
const digestCost = 64

func costOf(name, value []byte) int { return len(name) + len(value) + rowCost }

// Whole returns the next rows after the given row name, up to about the given size in bytes. It also returns the interval of names
// that it has read, so that the target can delete any other rows in that interval. The interval's end is empty if no rows are left.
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

// Changed returns the next changed rows, up to about the given size in bytes. It returns no rows once all changes have been returned.
func (s *RangeState) Changed(size int) ([]*raftlogv1.MovedRow, error) {
	var rows []*raftlogv1.MovedRow
	for size > 0 && len(s.changed) > 0 {
		name := []byte(s.changed[0])
		if moves.IsShard(name) { // the index shard was dropped, and may have been created again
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

// Digest checksums the rows that sort after the given row name, up to about the given size in bytes. It also returns the interval of
// row names that the checksum covers. The interval's end is empty if no rows are left.
func (s *RangeState) Digest(ctx context.Context, after []byte, size int) (*nodev1.DigestMoveResponse, *raftlogv1.MovedSpan, error) {
	span := &raftlogv1.MovedSpan{After: after}
	answer, err := digestRows(ctx, s.rows, span, size)
	return answer, span, err
}

// digestRows checksums the rows in an interval of row names. It shortens the interval if the rows exceed the given size in bytes.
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
		answer.Rows++
		if answer.Rows%1024 == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	answer.Digest = digest.Bytes()
	return answer, nil
}

// DigestMove checksums the group's rows of a moving range, within an interval of row names. It returns a *nodev1.DigestMoveResponse.
type DigestMove struct {
	Context   context.Context
	Operation uint64
	Span      *raftlogv1.MovedSpan
}

// ErrNoMove means that the group is not, or no longer, the source or target of the move.
var ErrNoMove = errors.New("the group is neither the source nor the target of the move")

func (q DigestMove) read(v *view) (any, error) {
	if m := moveOf(v.moves, q.Operation); m != nil {
		return digestRows(q.Context, moves.Held(v.tx, m.GetBefore(), q.Operation), q.Span, math.MaxInt)
	}
	return nil, ErrNoMove
}

// ShareCopied estimates the fraction of a range that comes before the named row.
func ShareCopied(of *clusterv1.Range, name []byte) float64 { return moves.Share(of, name) }
