package wirecodec

import (
	"slices"
	"time"
)

// stalledAfter is how long a response may go without growing before it counts as stalled. No memory is set aside for the further
// growth of a stalled response, because it may be waiting for a slow group.
const stalledAfter = 500 * time.Millisecond

// class is the size class that a response has reached.
type class int

const (
	small    class = iota // responses of up to freeShare bytes
	ordinary              // responses of up to passingShare bytes
	large
	classes
)

func classOf(held int64) class {
	switch {
	case held > passingShare:
		return large
	case held > 0:
		return ordinary
	}
	return small
}

// growing tracks the responses of one size class that are being built. If too many grew at once, all would run out of memory halfway
// and waste their work. So a response is admitted to the class only if there is enough memory for all responses in the class to grow
// as large as recent responses did.
type growing struct {
	answers  []*Share
	expected int64
	most     int64 // the upper limit for the expected size of a response
}

// admit reports whether another response may enter the size class. The first argument is the memory that all other responses use, and
// the second is the memory limit.
func (g *growing) admit(used, room int64) bool {
	now, expected := time.Now(), g.expected
	grows := func(s *Share) bool { return now.Sub(s.grew) < stalledAfter }
	for _, s := range g.answers {
		if grows(s) {
			expected = max(expected, min(s.held, g.most))
		}
	}
	alone := true
	for _, s := range g.answers {
		if grows(s) {
			alone, used = false, used+max(0, expected-s.held)
		}
	}
	return alone || used+expected <= room
}

// leave removes a response from the size class, because it is complete, has failed or has grown into the next class. It also updates
// the size that future responses are expected to reach.
func (g *growing) leave(s *Share) {
	if at := slices.Index(g.answers, s); at >= 0 {
		g.answers = slices.Delete(g.answers, at, at+1)
		g.expected = max(min(s.held, g.most), g.expected-g.expected/4)
	}
}

// grown records that a response has taken more memory and now belongs to the given class. The caller holds the lock.
func (m *Memory) grown(s *Share, of class) {
	if of > s.class {
		m.growing[s.class].leave(s)
		m.growing[of].answers = append(m.growing[of].answers, s)
		s.class = of
	}
	s.grew = time.Now()
}
