package moves

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// sendWhole performs the bulk copy: it sends every row of the range once.
func (c *Copier) sendWhole(ctx context.Context) error {
	for !c.whole {
		c.progress.Phase = "copying"
		if err := c.paced(ctx, func() (int, error) { return c.sendChunk(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

func (c *Copier) sendChunk(ctx context.Context) (int, error) {
	c.chunk = cmp.Or(c.chunk, c.piece(c.options.ChunkBytes))
	rows, span, err := c.state.Whole(c.after, c.chunk)
	if err != nil {
		return 0, err
	}
	if err := c.sendRows(ctx, rows, span); err != nil {
		return 0, err
	}
	c.after, c.whole, c.chunk = span.GetTo(), len(span.GetTo()) == 0, 0
	c.estimate()
	return len(rows), nil
}

// sendRows sends rows as the copy's next numbered command. The target may already have received that command.
func (c *Copier) sendRows(ctx context.Context, rows []*raftlogv1.MovedRow, whole *raftlogv1.MovedSpan) error {
	number := c.step.GetNumber() + 1
	for more := true; more; { // the target may need several steps to remove older rows first
		answer, err := c.must(ctx, c.target, raftlogv1.MoveStep_STEP_ROWS, func(s *raftlogv1.MoveStep) { s.Number, s.Rows, s.Whole = number, rows, whole })
		if err != nil {
			return err
		}
		more = answer.GetOutcome().GetMore()
	}
	c.step.Number = number
	c.progress.Rows += uint64(len(rows))
	for _, row := range rows {
		c.progress.Bytes += uint64(len(row.GetName()) + len(row.GetValue()))
	}
	return nil
}

// behind reports whether the current snapshot has changes that the target lacks.
func (c *Copier) behind() bool { return len(c.unsent) > 0 || c.state.Changes() > 0 }

// sendChanges sends the rows that have changed since the previous snapshot, and returns their number.
func (c *Copier) sendChanges(ctx context.Context) (sent int, err error) {
	if !c.behind() {
		if err := c.next(); err != nil {
			return 0, err
		}
	}
	sent = c.state.Changes()
	for {
		if len(c.unsent) == 0 {
			if c.unsent, err = c.state.Changed(c.options.ChunkBytes); err != nil || len(c.unsent) == 0 {
				c.followed = c.options.Now()
				return sent, err
			}
		}
		if err := c.sendRows(ctx, c.unsent, nil); err != nil {
			return 0, err
		}
		c.unsent = nil
	}
}

// check compares the digests of source and target span by span, so that the next call can continue where this call stopped. If a span
// changes after it was checked, those changes are sent later.
func (c *Copier) check(ctx context.Context) error {
	c.progress.Phase = "checking"
	for !c.checked {
		if err := c.paced(ctx, func() (int, error) { return c.checkSpan(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

func (c *Copier) checkSpan(ctx context.Context) (int, error) {
	here, span, err := c.state.Digest(ctx, c.same, c.piece(c.options.CheckBytes))
	if err != nil {
		return 0, err
	}
	there, err := c.target.Digest(ctx, c.operation.GetOperationId(), span)
	if err != nil {
		return 0, err
	}
	if !bytes.Equal(here.GetDigest(), there.GetDigest()) {
		return 0, fmt.Errorf("%w: the digests differ; the target has %d rows, the source %d", errWrong, there.GetRows(), here.GetRows())
	}
	c.same, c.checked = span.GetTo(), len(span.GetTo()) == 0
	return int(here.GetRows()), nil
}
