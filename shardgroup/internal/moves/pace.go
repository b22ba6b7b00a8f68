package moves

import (
	"context"
	"errors"
	"time"
)

// Pace throttles the bulk copy and the digest check. Rows that clients change meanwhile are sent without throttling, because otherwise
// the copy would not finish. The zero value means full speed.
type Pace struct {
	// Rest is the pause after each piece of work, as a multiple of the work's duration.
	Rest float64
	// BytesPerSecond limits the rate of the copy; 0 means no limit.
	BytesPerSecond uint64
	// Slice is the approximate time after which Run returns. With 0, Run returns when the copy is complete.
	Slice time.Duration
}

// SetPace sets the pace of the next Run.
func (c *Copier) SetPace(p Pace) {
	c.pace = p
	if c.options.FollowEach == 0 {
		c.pace.Rest = min(p.Rest, 1) // keep pauses short: changed rows pile up until the bulk copy ends, and too many force a restart
	}
}

const (
	// While clients are active, each piece of work is only 1/gentleParts of the full size, because a client's call may have to wait for a whole piece.
	gentleParts = 8
	// If a small piece of work takes longer than gentleWork, most of that time was spent waiting for Raft. Clients' calls then wait
	// for Raft just as long, so larger pieces would not slow them down further.
	gentleWork = 8 * time.Millisecond
	// manyRows is about the number of rows in a full-size piece.
	manyRows = 1000
	// pauseMost limits a single pause, so that changes can be sent between pauses.
	pauseMost = 250 * time.Millisecond
	// workMost caps the working time from which a pause is computed. Work that took longer was waiting for something, such as a leader.
	workMost = 100 * time.Millisecond
)

// piece returns the size of the next piece of work, given the full size in bytes.
func (c *Copier) piece(bytes int) int {
	if limit := c.pace.BytesPerSecond; limit > 0 && c.free < manyRows && !c.whole {
		bytes = int(min(uint64(bytes), limit)) // limit a burst to one second's worth of bytes
	}
	if c.pace.Rest == 0 || c.options.FollowEach == 0 || c.free >= manyRows {
		return bytes
	}
	return max(1, bytes/gentleParts*min(max(1, int(c.worked/gentleWork)), gentleParts))
}

// After returns the pause that must follow a piece of work, given its duration and the bytes sent.
func (p Pace) After(work time.Duration, bytes uint64) time.Duration {
	rest := time.Duration(p.Rest * float64(min(work, workMost)))
	if p.BytesPerSecond > 0 {
		rest = max(rest, time.Duration(float64(bytes)/float64(p.BytesPerSecond)*float64(time.Second))-work)
	}
	return rest
}

var errSliceOver = errors.New("the time slice for copying the range is over")

// paced waits for the pause that the previous piece of work requires, and then runs the next piece. During the pause it keeps sending
// changed rows. Otherwise a long copy would buffer more and more changes, and hold an ever older snapshot of the source.
func (c *Copier) paced(ctx context.Context, work func() (rows int, err error)) error {
	for {
		// Do not send changes while a chunk is unconfirmed, because that chunk must be sent again before any other command.
		due := c.options.FollowEach > 0 && c.options.Now().Sub(c.followed).Abs() >= c.options.FollowEach
		if c.chunk == 0 && (due || c.behind()) {
			if _, err := c.sendChanges(ctx); err != nil {
				return err
			}
		}
		if c.owed <= 0 || c.free >= manyRows {
			break
		}
		pause := min(c.owed, pauseMost)
		c.options.Pause(ctx, pause)
		c.owed -= pause
		if err := c.over(ctx); err != nil {
			return err
		}
	}
	began, sent := c.options.Now(), c.progress.GetBytes()
	rows, err := work()
	if err != nil {
		return err
	}
	c.worked = c.options.Now().Sub(began)
	free := min(rows, c.free)
	c.free -= free
	c.owed += c.pace.After(c.worked, c.progress.GetBytes()-sent) * time.Duration(rows-free) / time.Duration(max(rows, 1))
	return c.over(ctx)
}

// over returns an error if Run must return because its context or its time slice has ended.
func (c *Copier) over(ctx context.Context) error {
	if ctx.Err() == nil && c.pace.Slice > 0 && c.options.Now().Sub(c.called) >= c.pace.Slice {
		return errSliceOver
	}
	return ctx.Err()
}
