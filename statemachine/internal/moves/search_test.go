package moves

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
)

// modelSearch visits all states of a model breadth first, so the first path to a violation is a shortest one. It identifies
// states by 64-bit hashes.
type modelSearch struct {
	*model
	seed  maphash.Seed
	known map[uint64]struct{}
	// parents and events record, for each state, the state from which it was reached and the event that led to it.
	parents []uint32
	events  []uint8
	// ended counts the states in which the last operation has moved the range.
	ended int
}

// search returns the first invariant violation and the events that lead to it, or "" if there is none.
func (m *model) search() (s *modelSearch, fault string) {
	m.verdicts = map[modelQuestion]modelVerdict{}
	s = &modelSearch{model: m, seed: maphash.MakeSeed(), known: map[uint64]struct{}{}}
	begin := m.begin()
	s.add(&begin, 0, 0)
	parent := uint32(0)
	for level := []modelState{begin}; len(level) > 0; {
		var next []modelState
		for i := range level {
			event := uint8(0)
			m.events(&level[i], func(_ modelEvent, n *modelState) {
				if fault == "" && s.add(n, parent, event) {
					next = append(next, *n)
					fault = m.fault(n)
				}
				event++
			})
			if fault != "" {
				return s, fault + s.way()
			}
			parent++
		}
		level = next
	}
	return s, ""
}

// add reports whether a state is new.
func (s *modelSearch) add(state *modelState, parent uint32, event uint8) bool {
	hash := maphash.Comparable(s.seed, *state)
	if _, known := s.known[hash]; known {
		return false
	}
	s.known[hash] = struct{}{}
	s.parents, s.events = append(s.parents, parent), append(s.events, event)
	if state.moves[s.moves-1].state == done {
		s.ended++
	}
	return true
}

// way describes the events that led to the last state.
func (s *modelSearch) way() string {
	var events []uint8
	for at := len(s.parents) - 1; at > 0; at = int(s.parents[at]) {
		events = append(events, s.events[at])
	}
	slices.Reverse(events)
	var way strings.Builder
	state := s.begin()
	for _, event := range events {
		var next modelState
		i := uint8(0)
		s.model.events(&state, func(e modelEvent, n *modelState) {
			if i == event {
				next = *n
				fmt.Fprintf(&way, "\n\t%-45v", e)
				for _, g := range n.groups {
					fmt.Fprintf(&way, " %s", g)
				}
			}
			i++
		})
		state = next
	}
	return way.String()
}
