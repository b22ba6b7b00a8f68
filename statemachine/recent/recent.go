// Package recent remembers by key what was used lately, and forgets the rest: so what
// a table's writer has read need not be read again by the next one.
package recent

import (
	"slices"

	"github.com/oklog/ulid/v2"
)

// Map remembers some values. Nothing is forgotten but by Age. It is not safe for
// concurrent use.
type Map[K comparable, V any] struct {
	limit      int
	young, old map[K]*V
}

// New returns a map which Age holds to two times the limit.
func New[K comparable, V any](limit int) *Map[K, V] {
	return &Map[K, V]{limit: limit, young: map[K]*V{}}
}

// Get returns the value of a key, nil if none is remembered.
func (m *Map[K, V]) Get(key K) *V {
	if value := m.young[key]; value != nil {
		return value
	}
	value := m.old[key]
	if value != nil {
		delete(m.old, key)
		m.young[key] = value
	}
	return value
}

// Put remembers a value, which is not nil.
func (m *Map[K, V]) Put(key K, value *V) {
	delete(m.old, key)
	m.young[key] = value
}

// Age forgets, if there is much, what was not used since the last time that there was.
func (m *Map[K, V]) Age() {
	if len(m.young) > m.limit {
		m.old, m.young = m.young, map[K]*V{}
	}
}

// IDs are the greatest ids of a set, which tell of most others whether they are in it
// without a look: ids begin with the time, and come about in order, though they
// overtake each other. The zero value holds the ids of an empty set.
type IDs struct {
	// No id above is in the set, but for some of those.
	floor ulid.ULID
	above []ulid.ULID // ascending
}

// maxIDs is the number of ids that are kept, at most.
const maxIDs = 256

// After returns what is known of a set from its greatest id.
func After(greatest ulid.ULID) IDs { return IDs{floor: greatest} }

// Absent tells whether an id is known not to be in the set. The set may hold fewer than
// it once did.
func (s *IDs) Absent(id ulid.ULID) bool {
	if id.Compare(s.floor) <= 0 {
		return false
	}
	_, found := s.find(id)
	return !found
}

// Add notes that an id is in the set from now on.
func (s *IDs) Add(id ulid.ULID) {
	if id.Compare(s.floor) <= 0 {
		return
	}
	at, found := s.find(id)
	if found {
		return
	}
	if s.above = slices.Insert(s.above, at, id); len(s.above) > maxIDs {
		s.Keep(maxIDs/2 + 1)
	}
}

// Keep forgets all but so many of the greatest ids.
func (s *IDs) Keep(ids int) {
	if more := len(s.above) - ids; more > 0 {
		s.floor = s.above[more-1]
		s.above = slices.Delete(s.above, 0, more)
	}
}

// Bytes is about what the ids take in memory.
func (s *IDs) Bytes() int { return 16 * (1 + cap(s.above)) }

func (s *IDs) find(id ulid.ULID) (int, bool) {
	return slices.BinarySearchFunc(s.above, id, ulid.ULID.Compare)
}
