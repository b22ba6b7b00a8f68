package moves

import (
	"fmt"
	"strings"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	modelKeys   = 2
	modelMoves  = 3 // maximum number of moves
	modelCopies = 3 // maximum number of attempts to copy the range in one move
	modelWrites = 4 // maximum number of writes; each may need its own ROWS command
	modelRows   = modelKeys + modelWrites
)

// modelState is the state of all parties. It has no message queue: any message that was ever sent may arrive at any time and any
// number of times, so the possible messages are derived from the senders' states.
type modelState struct {
	groups [2]modelGroup
	// latest holds the last value written to each key. Values count up from 1.
	latest  [modelKeys]uint8
	written uint8
	moves   [modelMoves]modelMove
	drivers [modelMoves][modelCopies]modelDriver
}

// modelGroup is the state of one group.
type modelGroup struct {
	// data holds the value of each key, or 0 if it has none.
	data [modelKeys]uint8
	// owns is the id of the group's range, or 0 if it has none.
	owns uint8
	// These fields describe the group's current move, as in raftlogv1.Move.
	operation, state, copy, number uint8
	received                       uint8
}

func (g modelGroup) is(state raftlogv1.Move_State) bool { return g.state == uint8(state) }

func (g modelGroup) writes() bool {
	return g.owns != 0 && (g.operation == 0 || g.is(raftlogv1.Move_STATE_OPEN))
}

func (g modelGroup) reads() bool {
	return g.writes() || g.owns != 0 && g.is(raftlogv1.Move_STATE_FENCED)
}

func (g modelGroup) String() string {
	text := fmt.Sprintf("{%d", g.data)
	if g.owns != 0 {
		text += fmt.Sprintf(", owns %d", g.owns)
	}
	if g.operation != 0 {
		state := strings.TrimPrefix(raftlogv1.Move_State(g.state).String(), "STATE_")
		text += fmt.Sprintf(", %s operation %d, copy %d, number %d", state, g.operation, g.copy, g.number)
	}
	return text + "}"
}

// States of an operation in the directory.
const (
	notBegun = iota
	running
	moved
	givenUp
	done
	failed
)

type modelMove struct {
	state uint8
	// sealed is true once a driver has reported that the source is sealed.
	sealed bool
}

// A driver's phase is the step that it sent last, or the work that it is doing.
const (
	opens = iota
	receives
	copies     // copies all keys, then the changed keys
	copiesRest // copies the remaining changes after the fence
	completes
	seals
)

// modelDriver makes one copy of a range. It may stop at any time, or keep running after another driver has replaced it.
type modelDriver struct {
	phase uint8
	// changed is a bit set of the keys that have changed since the driver read them.
	changed uint8
	// sent counts the driver's ROWS commands, and rows holds the key and value of each.
	sent uint8
	rows [modelRows]struct{ key, value uint8 }
}

// mistake is a protocol violation by a driver or by the directory's leader.
type mistake int

const (
	_ mistake = iota
	// Drivers do not fence the source.
	neverFences
	// Drivers read the remaining changes before the response to FENCE arrives.
	readsEarly
	// Drivers seal the source before the target has confirmed that its copy is complete.
	sealsEarly
	// Different drivers use the same copy number.
	sharesNumbers
	// A lagging directory leader sees rows of an operation that it does not know yet. It wrongly assumes that the operation has
	// ended, and tells the target group to drop the rows.
	dropsUnknown
)

// model holds the limits of a search, and says which rule or sender behaviour is deliberately broken during that search.
type model struct {
	moves, copies, writes int
	rules                 Rules
	mistake               mistake

	verdicts map[modelQuestion]modelVerdict
}

// begin returns the initial state, in which the first group has the range and each key has a value.
func (m *model) begin() modelState {
	s := modelState{latest: [modelKeys]uint8{1, 1}, written: 1}
	s.groups[0] = modelGroup{owns: 1, data: s.latest}
	return s
}

// place returns the range's id and group before the given move.
func (s *modelState) place(move int) (id uint8, group int) {
	id = 1
	for i, earlier := range s.moves[:move] {
		id = keptBy(i)
		if earlier.state == moved || earlier.state == done {
			id, group = movedBy(i), 1-group
		}
	}
	return id, group
}

// movedBy returns the range's new id after a move has succeeded, and keptBy its new id after a move was given up.
func movedBy(move int) uint8 { return uint8(2*move + 2) }
func keptBy(move int) uint8  { return uint8(2*move + 3) }

// begun returns the number of operations that have started.
func (s *modelState) begun() int {
	for i, move := range s.moves {
		if move.state == notBegun {
			return i
		}
	}
	return modelMoves
}

// modelEvent is one state transition. Fields that do not apply are -1.
type modelEvent struct {
	what              string
	group, move, copy int
	// step is the move step that arrives at the group, if any. number is its ROWS number.
	step   raftlogv1.MoveStep_Step
	number int
}

func (e modelEvent) String() string {
	text := e.what
	if e.step != 0 {
		text = strings.TrimPrefix(e.step.String(), "STEP_")
	}
	if e.group >= 0 {
		text += fmt.Sprintf(", group %d", e.group+1)
	}
	if e.move >= 0 {
		text += fmt.Sprintf(", operation %d", e.move+1)
	}
	if e.copy >= 0 {
		text += fmt.Sprintf(", copy %d", copyNumber(e.move, e.copy))
	}
	if e.number > 0 {
		text += fmt.Sprintf(", number %d", e.number)
	}
	return text
}

// copyNumber returns a number that grows with each copy, whichever group is the target.
func copyNumber(move, copy int) uint8 { return uint8(move*modelCopies + copy + 1) }

type modelVisit func(modelEvent, *modelState)

// events visits all possible next events.
func (m *model) events(s *modelState, visit modelVisit) {
	for g := range s.groups {
		for k := range modelKeys {
			if s.groups[g].writes() && int(s.written) <= m.writes {
				n := *s
				n.written++
				n.latest[k] = n.written
				n.put(g, k, n.written)
				visit(modelEvent{what: "a key is written", group: g, move: -1, copy: -1}, &n)
			}
		}
	}
	begun := s.begun()
	if begun < m.moves && (begun == 0 || s.moves[begun-1].state >= done) {
		s.becomes(begun, running, visit)
	}
	for i := range begun {
		m.direct(s, i, visit)
		for c := range m.copies {
			m.arrive(s, i, c, visit)
			m.drive(s, i, c, visit)
		}
	}
}

// put writes a key, and marks it as changed for the drivers that are copying the range.
func (s *modelState) put(group, key int, value uint8) {
	s.groups[group].data[key] = value
	for i := range s.begun() {
		if id, _ := s.place(i); id != s.groups[group].owns {
			continue
		}
		for c := range s.drivers[i] {
			if d := &s.drivers[i][c]; d.phase <= copiesRest && int(d.sent) > key {
				d.changed |= 1 << key
			}
		}
	}
}

// drive generates the events in which a driver reads and sends a key, or finds that it has sent all keys.
func (m *model) drive(s *modelState, i, c int, visit modelVisit) {
	d := s.drivers[i][c]
	id, source := s.place(i)
	if d.phase != copies && d.phase != copiesRest || s.groups[source].owns != id {
		return
	}
	key := int(d.sent)
	if key >= modelKeys {
		for key = 0; key < modelKeys && d.changed&(1<<key) == 0; key++ {
		}
	}
	what := "a key is read and sent"
	switch {
	case key < modelKeys:
		d.changed &^= 1 << key
		d.rows[d.sent].key, d.rows[d.sent].value = uint8(key), s.groups[source].data[key]
		d.sent++
	case d.phase == copiesRest || m.mistake == neverFences || m.mistake == readsEarly:
		what, d.phase = "all is sent", completes
	default:
		return
	}
	n := *s
	n.drivers[i][c] = d
	visit(modelEvent{what: what, group: -1, move: i, copy: c}, &n)
}

// arrive generates the events in which a group receives a step that a driver has sent.
func (m *model) arrive(s *modelState, i, c int, visit modelVisit) {
	d := &s.drivers[i][c]
	_, source := s.place(i)
	send := func(group int, step raftlogv1.MoveStep_Step, number int) {
		m.deliver(s, modelEvent{group: group, move: i, copy: c, step: step, number: number}, visit)
	}
	send(source, raftlogv1.MoveStep_STEP_OPEN, 0)
	if d.phase >= receives {
		send(1-source, raftlogv1.MoveStep_STEP_RECEIVE, 0)
	}
	for n := range int(d.sent) {
		send(1-source, raftlogv1.MoveStep_STEP_ROWS, n+1)
	}
	if d.sent >= modelKeys && m.mistake != neverFences {
		send(source, raftlogv1.MoveStep_STEP_FENCE, 0)
	}
	if d.phase >= completes {
		send(1-source, raftlogv1.MoveStep_STEP_COMPLETE, int(d.sent))
	}
	if d.phase >= seals || d.phase == completes && m.mistake == sealsEarly {
		send(source, raftlogv1.MoveStep_STEP_SEAL, 0)
	}
}
