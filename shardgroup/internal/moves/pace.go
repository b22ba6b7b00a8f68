package moves

import (
	"context"
	"errors"
	"time"
)

// Pace is how fast a copy goes. It holds for the rows that were there, and for their check. What clients change
// meanwhile is sent as fast as it comes, or the copy would never end. The zero value is full speed.
type Pace struct {
	// How many times as long as it has worked a copy rests.
	Rest float64
	// 0 for no limit.
	BytesPerSecond uint64
	// Run returns after about that time; 0 for when the copy is complete.
	Slice time.Duration
}

// SetPace sets the pace of the next Run.
func (c *Copier) SetPace(p Pace) {
	if c.pace = p; c.options.FollowEach == 0 {
		c.pace.Rest = min(p.Rest, 1) // changes pile up until all is copied, and too many begin it anew
	}
}

const (
	// Beside clients a copy works in pieces that are so much smaller: a call may have to wait for one.
	gentleParts = 8
	// A small piece that takes longer has mostly waited for Raft, as calls do then: they notice no larger one.
	gentleWork = 8 * time.Millisecond
	// About those of a whole piece.
	manyRows = 1000
	// Of one pause: changes are sent between two.
	pauseMost = 250 * time.Millisecond
	// Work that took longer has waited for something else, such as a leader.
	workMost = 100 * time.Millisecond
)

// piece returns how many of so many bytes are worked on next.
func (c *Copier) piece(bytes int) int {
	if limit := c.pace.BytesPerSecond; limit > 0 && c.free < manyRows && !c.whole {
		bytes = int(min(uint64(bytes), limit)) // no bursts of more than a second
	}
	if c.pace.Rest == 0 || c.options.FollowEach == 0 || c.free >= manyRows {
		return bytes
	}
	return max(1, bytes/gentleParts*min(max(1, int(c.worked/gentleWork)), gentleParts))
}

// After returns the rest that follows on work, in which so many bytes were sent.
func (p Pace) After(work time.Duration, bytes uint64) time.Duration {
	rest := time.Duration(p.Rest * float64(min(work, workMost)))
	if p.BytesPerSecond > 0 {
		rest = max(rest, time.Duration(float64(bytes)/float64(p.BytesPerSecond)*float64(time.Second))-work)
	}
	return rest
}

var errSliceOver = errors.New("the slice is over")

// paced does a piece of work once the rest after the last one is over. Meanwhile the target follows the source:
// so neither the changes in memory nor the age of the state that is read grow with the length of a copy.
func (c *Copier) paced(ctx context.Context, work func() (rows int, err error)) error {
	for {
		// A command whose answer was lost is repeated as it was, before any other.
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

// over tells why Run has to return.
func (c *Copier) over(ctx context.Context) error {
	if ctx.Err() == nil && c.pace.Slice > 0 && c.options.Now().Sub(c.called) >= c.pace.Slice {
		return errSliceOver
	}
	return ctx.Err()
}
