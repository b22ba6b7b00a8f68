package moves

import raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"

const (
	own   = raftlogv1.MoveStep_STEP_OWN
	keep  = raftlogv1.MoveStep_STEP_KEEP
	leave = raftlogv1.MoveStep_STEP_LEAVE
	purge = raftlogv1.MoveStep_STEP_PURGE
)

func (s *modelState) becomes(move int, state uint8, visit modelVisit) {
	n := *s
	n.moves[move] = modelMove{state: state}
	what := [...]string{running: "begins", moved: "the range moves", givenUp: "given up", done: "done", failed: "failed"}[state]
	visit(modelEvent{what: "directory: " + what, group: -1, move: move, copy: -1}, &n)
}

// direct generates the directory's events. The directory decides and ends an operation, and its leader sends the steps to the
// groups. The leader does not wait for a response before it sends the next step.
func (m *model) direct(s *modelState, i int, visit modelVisit) {
	_, source := s.place(i)
	target := 1 - source
	send := func(group int, steps ...raftlogv1.MoveStep_Step) {
		for _, step := range steps {
			m.deliver(s, modelEvent{group: group, move: i, copy: -1, step: step}, visit)
		}
	}
	state := s.moves[i].state
	if state == running {
		if s.moves[i].sealed {
			s.becomes(i, moved, visit)
		}
		s.becomes(i, givenUp, visit)
	}
	if s.followed(i) {
		s.becomes(i, state+done-moved, visit)
	}
	switch state {
	case moved, done:
		send(target, own)
		send(source, leave, purge)
	case givenUp, failed:
		send(source, keep)
	}
	// If an ended operation has left rows in a group, those rows would prevent the next operation. So the leader tells the group to
	// purge them.
	if state == givenUp || state >= done || m.mistake == dropsUnknown {
		send(target, leave, purge)
	}
	if state == failed {
		send(source, leave, purge)
	}
}

// followed reports whether both groups have applied the directory's decision.
func (s *modelState) followed(i int) bool {
	_, source := s.place(i)
	from, to := s.groups[source], s.groups[1-source]
	if int(from.operation) == i+1 || int(to.operation) == i+1 {
		return false
	}
	return s.moves[i].state == moved && to.owns == movedBy(i) && from.owns == 0 ||
		s.moves[i].state == givenUp && from.owns == keptBy(i)
}

// settles reports whether the directory alone, without a driver, can end the running move so that writes are accepted again.
func (m *model) settles(s *modelState) bool {
	last := s.begun() - 1
	if last < 0 || s.moves[last].state >= done {
		return s.groups[0].writes() || s.groups[1].writes()
	}
	n := *s
	if n.moves[last].state == running {
		n.moves[last].state = givenUp
	}
	_, source := n.place(last)
	first, leaves := modelEvent{group: source, step: keep}, 1-source
	if n.moves[last].state == moved {
		first, leaves = modelEvent{group: 1 - source, step: own}, source
	}
	take := func(e modelEvent) {
		e.move, e.copy = last, -1
		m.deliver(&n, e, func(_ modelEvent, next *modelState) { n = *next })
	}
	take(first)
	if !n.groups[0].writes() && !n.groups[1].writes() {
		return false
	}
	take(modelEvent{group: leaves, step: leave})
	for range modelKeys + 1 {
		take(modelEvent{group: leaves, step: purge})
	}
	return n.followed(last)
}
