package wirecodec

import (
	"slices"
	"time"
)

// stalledAfter is when an answer that does not grow is no longer expected to: it may wait for a group.
const stalledAfter = 500 * time.Millisecond

// largeAnswers are those under construction that have more than passingShare. Were all to grow that
// find room, none would fit in the end, and all but one be refused late, their work lost. So another
// one begins only if there is room for all of them to grow as large as such answers lately did.
type largeAnswers struct {
	building []*Share
	expected int64
}

// admit reports whether an answer of a size may join.
func (l *largeAnswers) admit(size, room int64) bool {
	expected, growing, stalled := l.expected, int64(0), int64(0)
	for _, s := range l.building {
		if time.Since(s.grew) >= stalledAfter {
			stalled += s.held
			continue
		}
		expected = max(expected, s.held)
		growing++
	}
	return growing == 0 || stalled+growing*expected+max(size, expected) <= room
}

// grown notes that an answer took more.
func (l *largeAnswers) grown(s *Share) {
	if !s.large() {
		l.building = append(l.building, s)
	}
	s.grew = time.Now()
}

// ended notes that an answer is complete, or given up.
func (l *largeAnswers) ended(s *Share) {
	if at := slices.Index(l.building, s); at >= 0 {
		l.building = slices.Delete(l.building, at, at+1)
		l.expected = max(s.held, l.expected-l.expected/4)
	}
}

func (s *Share) large() bool { return !s.grew.IsZero() }
