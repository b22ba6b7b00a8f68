package statemachine_test

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// mover moves ranges between the groups of the test's simulated cluster (see the type exchange), while that cluster keeps running.
// It moves one range at a time, and a few rows per step. A nil mover does nothing.
type mover struct {
	source, target  *replica
	operation, copy uint64
	template        *raftlogv1.MoveStep
	// The following fields describe the current attempt to copy the range.
	watch  *statemachine.Watch
	state  *statemachine.RangeState
	after  []byte
	whole  bool // true once every row has been sent
	number uint64
	// sent holds every step that was sent, so that it can be delivered again.
	sent []sentStep
	// These counters record how often each event happened.
	moved, givenUp, copies, checked, late, carried int
}

type sentStep struct {
	to   *replica
	step *raftlogv1.MoveStep
}

func (m *mover) busy() bool { return m != nil && m.template != nil }

// fills reports whether a group is the target of the running move, and so has an incomplete range.
func (m *mover) fills(r *replica) bool { return m.busy() && r == m.target }

// crashes is called before a group crashes. If that group is the source of the range being copied, it ends the copying.
func (m *mover) crashes(e *exchange, r *replica) {
	if m.busy() && r == m.source {
		m.end(e)
	}
}

func (m *mover) end(e *exchange) {
	if m.state != nil {
		if err := m.state.Close(); err != nil {
			e.t.Fatal(err)
		}
		m.state = nil
	}
	if m.watch != nil {
		m.watch.End()
		m.watch = nil
	}
}

func (m *mover) send(e *exchange, to *replica, kind raftlogv1.MoveStep_Step, change func(*raftlogv1.MoveStep)) *raftlogv1.MoveOutcome {
	e.t.Helper()
	step := proto.CloneOf(m.template)
	step.Step, step.Copy = kind, m.copy
	if change != nil {
		change(step)
	}
	m.sent = append(m.sent, sentStep{to, step})
	result := to.apply(command(raftlogv1.Kind_KIND_MOVE_RANGE, step))
	if s := result.GetStatus(); s != raftlogv1.Result_STATUS_OK && s != raftlogv1.Result_STATUS_ALREADY {
		e.t.Fatalf("%s: %v", kind, result)
	}
	outcome := &raftlogv1.MoveOutcome{}
	if err := outcome.UnmarshalVT(result.GetPayload()); err != nil {
		e.t.Fatal(err)
	}
	return outcome
}

func (m *mover) step(e *exchange) {
	if m == nil || e.random.IntN(3) == 0 {
		return
	}
	if len(m.sent) > 0 && e.random.IntN(4) == 0 { // deliver an old step again, however late
		old := m.sent[e.random.IntN(len(m.sent))]
		if !m.dangerous(old) {
			m.late++
			old.to.apply(command(raftlogv1.Kind_KIND_MOVE_RANGE, old.step))
		}
	}
	m.clean(e, e.groups[e.random.IntN(len(e.groups))])
	switch {
	case !m.busy():
		m.begin(e)
	case m.watch == nil || e.random.IntN(40) == 0:
		m.restart(e)
	case !m.whole:
		m.sendWhole(e)
	case e.random.IntN(3) > 0:
		m.sendChanges(e, 1+e.random.IntN(3000))
	case e.random.IntN(6) == 0:
		m.giveUp(e)
	default:
		m.finish(e)
	}
}

// dangerous reports whether a move step belongs to the current attempt to copy the range. The test does not deliver such a step
// again, because its sender knows that it has arrived.
func (m *mover) dangerous(old sentStep) bool {
	return m.busy() && old.step.OperationId == m.operation && old.step.Copy == m.copy
}

// clean creates jobs for a group's tombstones, and completes some of them.
func (m *mover) clean(e *exchange, r *replica) {
	job := &raftlogv1.CompactionJob{Name: fmt.Sprint("cleanup ", e.events), Level: 1}
	var old *raftlogv1.JobState
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		for t, err := range v.Tombstones.Waiting() {
			if err != nil {
				return err
			}
			if job.Tombstones == nil || e.random.IntN(4) == 0 {
				job.Tombstones = append(job.Tombstones, t.GetName())
			}
			if job.Tenant == "" || e.random.IntN(4) == 0 {
				job.Tenant, job.Shard = t.GetTenant(), t.GetShard()
			}
		}
		if m.fills(r) {
			return nil // jobs may have been copied before their tombstones
		}
		if err := v.Jobs.All(func(state *raftlogv1.JobState) error {
			if len(state.GetJob().GetSources()) == 0 && e.random.IntN(3) == 0 {
				old = state
			}
			return nil
		}); err != nil {
			return err
		}
		return v.Tombstones.All(func(t *raftlogv1.Tombstone) bool {
			if state, err := v.Jobs.Get(t.GetJob()); t.GetJob() != "" && (state == nil || err != nil) {
				e.t.Errorf("tombstone %q is on job %q, which is not there: %v", t.GetName(), t.GetJob(), err)
			}
			return true
		})
	}})
	epoch, token := r.leadership()
	decide := func(d *raftlogv1.CompactionDecision) bool {
		d.LeaderEpoch, d.LastToken = epoch, token
		return r.apply(decisionCommand(d)).GetStatus() == raftlogv1.Result_STATUS_OK
	}
	if len(job.Tombstones) > 0 && e.random.IntN(3) == 0 && decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}) {
		m.carried++
	}
	if old == nil || e.random.IntN(3) > 0 {
		return
	}
	ref := &raftlogv1.JobRef{Name: old.GetJob().GetName(), Revision: old.GetRevision()}
	if decide(&raftlogv1.CompactionDecision{Assign: []*raftlogv1.JobLease{{Job: ref, Token: token + 1, ExpiresAt: 1 << 60}}}) {
		token++
		ref.Revision = r.applied
		decide(&raftlogv1.CompactionDecision{Complete: []*raftlogv1.JobCompletion{{Job: ref, Token: token}}})
	}
}

func (m *mover) begin(e *exchange) {
	source := e.groups[e.random.IntN(len(e.groups))]
	target := e.groups[e.random.IntN(len(e.groups))]
	rows := source.status().Ranges
	if source == target || len(rows) == 0 {
		return
	}
	m.start(e, source, target, rows[e.random.IntN(len(rows))])
}

func (m *mover) start(e *exchange, source, target *replica, before *clusterv1.Range) {
	e.nextID += 10
	after, kept := proto.CloneOf(before), proto.CloneOf(before)
	after.RangeId, after.Epoch, after.GroupId = e.nextID, before.Epoch+1, target.status().GroupID
	kept.RangeId, kept.Epoch = e.nextID+1, before.Epoch+1
	m.operation++
	m.source, m.target = source, target
	m.template = &raftlogv1.MoveStep{OperationId: m.operation, Before: before, After: after, Kept: kept}
	m.restart(e)
}

// restart starts copying the range anew, as a new leader would.
func (m *mover) restart(e *exchange) {
	m.end(e)
	m.copy++
	m.copies++
	m.after, m.whole, m.number = nil, false, 0
	m.send(e, m.source, raftlogv1.MoveStep_STEP_OPEN, nil)
	m.send(e, m.target, raftlogv1.MoveStep_STEP_RECEIVE, nil)
	m.watch = m.source.machine.Watch(m.template.Before, m.operation)
	m.next(e)
}

func (m *mover) next(e *exchange) {
	if m.state != nil {
		if err := m.state.Close(); err != nil {
			e.t.Fatal(err)
		}
	}
	var err error
	if m.state, err = m.watch.Next(); err != nil {
		e.t.Fatal(err)
	}
}

func (m *mover) sendRows(e *exchange, rows []*raftlogv1.MovedRow, whole *raftlogv1.MovedSpan) {
	m.number++
	for more := true; more; {
		more = m.send(e, m.target, raftlogv1.MoveStep_STEP_ROWS, func(s *raftlogv1.MoveStep) { s.Number, s.Rows, s.Whole = m.number, rows, whole }).More
	}
}

func (m *mover) sendWhole(e *exchange) {
	for range 1 + e.random.IntN(4) {
		rows, span, err := m.state.Whole(m.after, 1+e.random.IntN(30000))
		if err != nil {
			e.t.Fatal(err)
		}
		m.sendRows(e, rows, span)
		m.after = span.To
		if len(span.To) == 0 {
			m.whole = true
			return
		}
	}
	// Retention scans all index shards, so the scan must tolerate partly copied ones.
	m.target.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		return v.Index.Partitions(index.ShardKey{}, func(index.ShardInfo) (bool, error) { return true, nil })
	}})
}

// sendChanges brings the target up to date with the source, and compares the two.
func (m *mover) sendChanges(e *exchange, size int) {
	m.next(e)
	for {
		rows, err := m.state.Changed(size)
		if err != nil {
			e.t.Fatal(err)
		}
		if len(rows) == 0 {
			break
		}
		m.sendRows(e, rows, nil)
	}
	m.compare(e)
}

func (m *mover) compare(e *exchange) {
	e.t.Helper()
	want, _, err := m.state.Digest(e.t.Context(), nil, math.MaxInt)
	if err != nil {
		e.t.Fatal(err)
	}
	got := m.target.lookup(statemachine.DigestMove{Context: e.t.Context(), Operation: m.operation}).(*nodev1.DigestMoveResponse)
	if !bytes.Equal(got.Digest, want.Digest) {
		m.differences(e)
		e.t.Fatalf("operation %d: the target has %d rows, the source %d, and their digests differ", m.operation, got.Rows, want.Rows)
	}
	m.checked++
}

// differences logs the rows that differ between source and target.
func (m *mover) differences(e *exchange) {
	e.t.Helper()
	there := m.target.machine.Watch(m.template.Before, m.operation)
	defer there.End()
	state, err := there.Next()
	if err != nil {
		e.t.Fatal(err)
	}
	defer state.Close()
	rows := map[string]string{}
	for side, s := range []*statemachine.RangeState{m.state, state} {
		all, _, err := s.Whole(nil, 1<<30)
		if err != nil {
			e.t.Fatal(err)
		}
		for _, row := range all {
			text := fmt.Sprintf("%x", row.Value)
			if side == 1 && rows[string(row.Name)] == text {
				delete(rows, string(row.Name))
				continue
			}
			if side == 1 {
				e.t.Logf("the target has %q: %s", row.Name, text)
				continue
			}
			rows[string(row.Name)] = text
		}
	}
	for name, value := range rows {
		e.t.Logf("the source has %q: %s", name, value)
	}
}

// finish completes the move.
func (m *mover) finish(e *exchange) {
	marks := m.send(e, m.source, raftlogv1.MoveStep_STEP_FENCE, nil).Marks
	m.refused(e)
	m.sendChanges(e, 1000)
	m.send(e, m.target, raftlogv1.MoveStep_STEP_COMPLETE, func(s *raftlogv1.MoveStep) { s.Number, s.Marks = m.number, marks })
	m.send(e, m.source, raftlogv1.MoveStep_STEP_SEAL, nil)
	remembered := m.remembered(e, m.state)
	m.end(e)
	m.send(e, m.target, raftlogv1.MoveStep_STEP_OWN, nil)
	m.takenApart(e)
	there := m.target.machine.Watch(m.template.After, m.operation)
	state, err := there.Next()
	if err != nil {
		e.t.Fatal(err)
	}
	for name := range remembered {
		if !m.remembered(e, state)[name] {
			e.t.Errorf("%q is not remembered to be compacted or deleted", name)
		}
	}
	if err := state.Close(); err != nil {
		e.t.Fatal(err)
	}
	there.End()
	m.send(e, m.source, raftlogv1.MoveStep_STEP_LEAVE, nil)
	m.purge(e, m.source)
	m.moved++
}

// takenApart updates the model for jobs that the target group has cancelled. The target cancels a job if it cannot tell which
// tenant deletions the job knew of, and queues the job's sources again.
func (m *mover) takenApart(e *exchange) {
	e.jobs = slices.DeleteFunc(e.jobs, func(job running) bool {
		if m.template.After.GetKeyspace() != streams || !m.template.After.Contains(clusterv1.StreamPoint(job.stream)) {
			return false
		}
		gone := false
		m.target.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			state, err := v.Jobs.Get(job.completion.Job.Name)
			gone = state == nil
			return err
		}})
		if gone {
			waiting := append(e.segments[job.stream], job.sources...)
			slices.SortFunc(waiting, func(a, b *metastorev1.BlockMeta) int { return cmp.Compare(a.Id, b.Id) })
			e.segments[job.stream] = waiting
		}
		return gone
	})
}

// remembered returns the blocks and partitions that have tombstones.
func (m *mover) remembered(e *exchange, state *statemachine.RangeState) map[string]bool {
	rows, _, err := state.Whole(nil, 1<<30)
	if err != nil {
		e.t.Fatal(err)
	}
	found := map[string]bool{}
	for _, row := range rows {
		if row.Name[0] == 'e' || row.Name[0] == 'f' {
			found[string(row.Name)] = true
		}
	}
	return found
}

// refused checks that a write to a fenced range is refused.
func (m *mover) refused(e *exchange) {
	row := m.template.Before
	c := command(raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: "acme", Until: 1})
	c.Range = refOf(row)
	if result := m.source.apply(c); result.GetRoute().GetReason() != clusterv1.RouteError_REASON_EPOCH_AHEAD {
		e.t.Fatalf("a write to a fenced range: %v", result)
	}
}

func (m *mover) giveUp(e *exchange) {
	if e.random.IntN(2) == 0 {
		m.send(e, m.source, raftlogv1.MoveStep_STEP_FENCE, nil)
	}
	m.end(e)
	m.send(e, m.source, raftlogv1.MoveStep_STEP_KEEP, nil)
	m.send(e, m.target, raftlogv1.MoveStep_STEP_LEAVE, nil)
	m.purge(e, m.target)
	m.givenUp++
}

func (m *mover) purge(e *exchange, r *replica) {
	for more := true; more; {
		more = m.send(e, r, raftlogv1.MoveStep_STEP_PURGE, nil).More
		if e.random.IntN(2) == 0 {
			e.look()
		}
	}
	m.gone(e, r)
	m.template = nil
}

// gone checks that a group has no rows of a range that has moved away. Only deletion records and stray tombstones may remain,
// along with the rows that map blocks and partitions to those tombstones.
func (m *mover) gone(e *exchange, r *replica) {
	e.t.Helper()
	watch := r.machine.Watch(m.template.Before, m.operation)
	defer watch.End()
	state, err := watch.Next()
	if err != nil {
		e.t.Fatal(err)
	}
	defer state.Close()
	rows, _, err := state.Whole(nil, 1<<30)
	if err != nil {
		e.t.Fatal(err)
	}
	for _, row := range rows {
		if !bytes.ContainsRune([]byte("aefk"), rune(row.Name[0])) {
			e.t.Fatalf("operation %d: %q was not removed", m.operation, row.Name)
		}
	}
}

func (m *mover) settle(e *exchange) {
	if m.busy() {
		m.restart(e)
		for !m.whole {
			m.sendWhole(e)
		}
		m.finish(e)
	}
}

var moveSeeds = flag.Uint64("moves", usualSeeds, "seeds of TestMovesAgainstModel")

// Tenant and stream ranges move back and forth while groups exchange transfers, crash and delete tenants. Queries must see each
// block exactly once at all times.
func TestMovesAgainstModel(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"three groups", "two groups"} {
		for _, seed := range seedsBelow(*moveSeeds) {
			t.Run(fmt.Sprint(name, " ", seed), func(t *testing.T) {
				e := newExchange(t, seed, layouts[name], wayOf(seed)...)
				m := &mover{}
				e.mover = m
				t.Cleanup(func() { m.end(e) }) // runs before the stores are closed
				for round := range 600 {
					e.step()
					if round%5 == 0 {
						e.look()
					}
				}
				e.settle()
				if seed < usualSeeds && slices.Min([]int{m.moved, m.givenUp, m.copies - m.moved - m.givenUp, m.checked, m.late, m.carried}) == 0 {
					t.Errorf("too little happened: %d moved, %d given up, %d copies, %d compared, %d steps came late, %d jobs with tombstones",
						m.moved, m.givenUp, m.copies, m.checked, m.late, m.carried)
				}
			})
		}
	}
}
