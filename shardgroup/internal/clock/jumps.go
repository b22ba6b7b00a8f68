package clock

import (
	"slices"
	"time"
)

// stepsMax limits the number of wall clock jumps that a Clock remembers.
const stepsMax = 64

// step is a jump of the wall clock relative to the monotonic clock.
type step struct {
	// landed is the wall clock time at which the jump was noticed, in Unix nanoseconds.
	landed int64
	// offset is the value of Clock.offset after the step.
	offset time.Duration
}

// offset returns how far the wall clock is ahead of the monotonic clock, apart from a constant.
func (c *Clock) offset(now time.Time) time.Duration {
	return time.Duration(c.wall(now)-c.started.UnixNano()) - now.Sub(c.started)
}

// noticeStep records a jump of the wall clock, if any, and returns the current offset. A backward jump removes the earlier steps that
// have larger offsets, so c.steps stays sorted by offset. The caller must hold the lock.
func (c *Clock) noticeStep(now time.Time) time.Duration {
	offset := c.offset(now)
	if (offset - c.steps[len(c.steps)-1].offset).Abs() <= Tolerance {
		return offset
	}
	// If a forward jump is only partly undone, record the remaining offset with the timestamp of the original jump. The remainder must
	// not look like a new jump, because the original jump may have been approved long ago.
	landed := c.wall(now)
	if cut := slices.IndexFunc(c.steps, func(s step) bool { return s.offset > offset }); cut >= 0 {
		landed, c.steps = min(landed, c.steps[cut].landed), c.steps[:cut]
	}
	if len(c.steps) == stepsMax {
		// Forget an old jump. That is safe, because forgetting it can only make a later jump appear larger.
		c.steps = slices.Delete(c.steps, 1, 2)
	}
	c.steps = append(c.steps, step{landed: landed, offset: offset})
	return offset
}

// JumpSince returns how far the wall clock has jumped forward since it showed the given time (Unix nanoseconds), or since the
// node started if that was later. Jumps that were undone do not count.
func (c *Clock) JumpSince(wall int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	offset := c.noticeStep(c.now())
	before := c.steps[0].offset
	for _, s := range c.steps {
		if s.landed <= wall {
			before = s.offset
		}
	}
	return max(0, offset-before)
}
