package moves

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// sendWhole sends all rows once.
func (c *Copier) sendWhole(ctx context.Context) error {
	for !c.whole {
		c.phase("copying")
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

// sendRows sends the next command with rows, which may have come before.
func (c *Copier) sendRows(ctx context.Context, rows []*raftlogv1.MovedRow, whole *raftlogv1.MovedSpan) error {
	number := c.step.GetNumber() + 1
	for more := true; more; { // older rows may have to go first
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

// behind tells whether the target lacks changes that the state has.
func (c *Copier) behind() bool { return len(c.unsent) > 0 || c.state.Changes() > 0 }

// sendChanges sends what has changed since the state before was read, and returns how many rows.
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

// check compares what both sides have, span by span, as a call may end before all is read. Changes of a
// span since then come after it.
func (c *Copier) check(ctx context.Context) error {
	c.phase("checking")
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
		return 0, fmt.Errorf("%w: %d rows instead of %d, or others", errWrong, there.GetRows(), here.GetRows())
	}
	c.same, c.checked = span.GetTo(), len(span.GetTo()) == 0
	return int(here.GetRows()), nil
}
