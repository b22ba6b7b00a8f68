package wirecodec

import (
	"slices"
	"time"
)

// stalledAfter is when an answer that does not grow is no longer expected to: it may wait for a group.
const stalledAfter = 500 * time.Millisecond

// class is how far an answer has grown.
type class int

const (
	small    class = iota // up to freeShare
	ordinary              // up to passingShare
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

// growing are the answers of a class that are under construction. Were all to grow that find room,
// none would fit in the end, and nearly all be refused late, their work lost. So another one joins
// only if there is room for all of them to grow as large as such answers lately did.
type growing struct {
	answers  []*Share
	expected int64
	most     int64 // that is expected
}

// admit reports whether an answer may join, if answers take so much in all.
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

// leave notes that an answer is complete, given up, or of the next class.
func (g *growing) leave(s *Share) {
	if at := slices.Index(g.answers, s); at >= 0 {
		g.answers = slices.Delete(g.answers, at, at+1)
		g.expected = max(min(s.held, g.most), g.expected-g.expected/4)
	}
}

// grown notes that an answer took more, and is of a class with that. It requires the lock.
func (m *Memory) grown(s *Share, of class) {
	if of > s.class {
		m.growing[s.class].leave(s)
		m.growing[of].answers = append(m.growing[of].answers, s)
		s.class = of
	}
	s.grew = time.Now()
}
