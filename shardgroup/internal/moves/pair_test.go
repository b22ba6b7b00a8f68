package moves_test

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/moves"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// operation is the id of the move between the groups of a pair.
const operation = 9

// pair is two groups between which the range of all tenants moves. The groups are state machines without Raft, and each test decides
// which steps fail.
type pair struct {
	t              *testing.T
	source, target *group
	options        moves.CopyOptions
	keyspace       clusterv1.Keyspace
	// changing is the kind of step at which clients add blocks to the source.
	changing raftlogv1.MoveStep_Step
	// These hooks run before a step is applied. If a hook returns an error, the sender gets that error instead of a response.
	wait  func(context.Context, *raftlogv1.MoveStep) error
	event func(step *raftlogv1.MoveStep, take func()) error
	// reading is called before each digest of the target.
	reading func() error
	// lost has the errors that Watch returns.
	lost []error
	sent []*raftlogv1.MoveStep
}

type group struct {
	*pair
	id      uint64
	machine *statemachine.Machine
	cache   *statemachine.Cache
	index   uint64
	of      *clusterv1.Range
	serial  int
	// wrong is the number of digests that will be falsified.
	wrong int
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := newEmptyPair(t, clusterv1.Keyspace_KEYSPACE_TENANT)
	p.source.add(50)
	return p
}

func newEmptyPair(t *testing.T, keyspace clusterv1.Keyspace) *pair {
	t.Helper()
	engine, err := kv.OpenEngine("store", kv.EngineOptions{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	p := &pair{
		t: t, options: moves.CopyDefaults(), changing: rows, keyspace: keyspace,
		reading: func() error { return nil },
		wait:    func(context.Context, *raftlogv1.MoveStep) error { return nil }, event: func(*raftlogv1.MoveStep, func()) error { return nil },
	}
	p.options.ChunkBytes, p.options.CheckBytes, p.options.FenceTimeout = 20_000, 10_000, time.Minute
	p.options.FollowEach = 0
	p.options.Pause = func(context.Context, time.Duration) {}
	p.source, p.target = p.group(engine, 2, p.before()), p.group(engine, 3, nil)
	t.Cleanup(func() {
		if err := errors.Join(p.source.machine.Close(), p.target.machine.Close(), engine.Close()); err != nil {
			t.Error(err)
		}
	})
	return p
}

func (p *pair) group(engine *kv.Engine, id uint64, owned *clusterv1.Range) *group {
	p.t.Helper()
	db, err := engine.DB(id)
	if err != nil {
		p.t.Fatal(err)
	}
	cache := statemachine.NewCache(256 << 20)
	g := &group{pair: p, id: id, machine: statemachine.NewData(db, cache), cache: cache, of: owned}
	if _, err := g.machine.Open(nil); err != nil {
		p.t.Fatal(err)
	}
	init := &raftlogv1.InitGroup{ClusterId: "cluster", GroupId: id}
	if owned != nil {
		init.Ranges = []*clusterv1.Range{owned}
	}
	if result := g.apply(raftlogv1.Kind_KIND_INIT_GROUP, nil, init); result.GetStatus() != raftlogv1.Result_STATUS_OK {
		p.t.Fatal(result)
	}
	// A group switches to the newest data format at its first compaction decision.
	decide := statemachine.KindIn(clusterv1.MaxFormat, raftlogv1.Kind_KIND_DECIDE_COMPACTION)
	if result := g.apply(decide, nil, &raftlogv1.CompactionDecision{}); result.GetStatus() != raftlogv1.Result_STATUS_OK {
		p.t.Fatal(result)
	}
	return g
}

func (p *pair) before() *clusterv1.Range {
	return &clusterv1.Range{RangeId: 1, Keyspace: p.keyspace, GroupId: 2, Epoch: 1}
}

func (p *pair) step(kind raftlogv1.MoveStep_Step, number uint64) *raftlogv1.MoveStep {
	after, kept := p.before(), p.before()
	after.RangeId, after.Epoch, after.GroupId = 2, 2, 3
	kept.RangeId, kept.Epoch = 3, 2
	return &raftlogv1.MoveStep{Step: kind, OperationId: operation, Copy: number, Before: p.before(), After: after, Kept: kept}
}

// copier returns a copier for the range, which is closed when the test ends.
func (p *pair) copier() *moves.Copier {
	op := p.step(open, 0)
	c := moves.NewCopier(p.t.Context(), &clusterv1.Operation{
		OperationId: operation, Kind: clusterv1.Operation_KIND_MOVE, GroupId: 2, Before: []*clusterv1.Range{op.GetBefore()}, After: []*clusterv1.Range{op.GetAfter()},
	}, p.source, p.target, p.options)
	p.t.Cleanup(c.Close)
	return c
}

// during sets a hook that is called for each step. The hook may apply the step and still return an error, to simulate a lost response.
func (p *pair) during(event func(step *raftlogv1.MoveStep, take func()) error) { p.event = event }

// begun returns how often the bulk copy was started.
func (p *pair) begun() (times int) {
	last := uint64(0)
	for _, step := range p.sent {
		if step.GetStep() == rows && step.GetWhole() != nil && len(step.GetWhole().GetAfter()) == 0 && step.GetCopy() != last {
			times, last = times+1, step.GetCopy()
		}
	}
	return times
}

// Step implements moves.Group.
func (g *group) Step(ctx context.Context, step *raftlogv1.MoveStep) (*nodev1.StepMoveResponse, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if step.GetStep() == g.changing {
		g.source.add(3)
	}
	g.sent = append(g.sent, step)
	if err := g.wait(ctx, step); err != nil {
		return nil, err
	}
	if err := g.event(step, func() { g.take(step) }); err != nil {
		return nil, err
	}
	return g.take(step), nil
}

// Digest implements moves.Group.
func (g *group) Digest(ctx context.Context, id uint64, span *raftlogv1.MovedSpan) (*nodev1.DigestMoveResponse, error) {
	if err := g.reading(); err != nil {
		return nil, err
	}
	answer, err := g.machine.Lookup(statemachine.DigestMove{Context: ctx, Operation: id, Span: span})
	if err != nil {
		return nil, err
	}
	digest := answer.(*nodev1.DigestMoveResponse)
	if g.wrong > 0 {
		g.wrong--
		digest.Digest[0]++
	}
	return digest, nil
}

// Watch implements moves.Source.
func (g *group) Watch(of *clusterv1.Range, id uint64) (*statemachine.Watch, error) {
	if len(g.lost) > 0 {
		err := g.lost[0]
		g.lost = g.lost[1:]
		return nil, err
	}
	return g.machine.Watch(of, id), nil
}

// take applies a step, as the service of a node does.
func (g *group) take(step *raftlogv1.MoveStep) *nodev1.StepMoveResponse {
	g.t.Helper()
	result := g.apply(raftlogv1.Kind_KIND_MOVE_RANGE, nil, step)
	answer := &nodev1.StepMoveResponse{Outcome: &raftlogv1.MoveOutcome{}, Already: result.GetStatus() == raftlogv1.Result_STATUS_ALREADY}
	if err := answer.Outcome.UnmarshalVT(result.GetPayload()); err != nil {
		g.t.Fatal(err)
	}
	if result.GetStatus() == raftlogv1.Result_STATUS_CONFLICT {
		answer.Refusal = result.GetMessage()
	}
	return answer
}

// state returns the group's state in the move.
func (g *group) state() raftlogv1.Move_State {
	g.t.Helper()
	state := raftlogv1.Move_STATE_UNSPECIFIED
	if _, err := g.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		for _, m := range v.Moves {
			if m.GetOperationId() == operation {
				state = m.GetState()
			}
		}
		return nil
	}}); err != nil {
		g.t.Fatal(err)
	}
	return state
}

// add adds blocks as clients would. The group must accept them unless the range is fenced.
func (g *group) add(count int) {
	g.t.Helper()
	for range count {
		result := g.addBlock()
		if state := g.state(); result.GetStatus() != raftlogv1.Result_STATUS_OK && state != raftlogv1.Move_STATE_FENCED && state != raftlogv1.Move_STATE_SEALED {
			g.t.Fatalf("a block is refused, and the range is %s: %v", state, result)
		}
	}
}

// refused checks that the group rejects a block because the range is fenced.
func (g *group) refused() {
	g.t.Helper()
	if g.state() == raftlogv1.Move_STATE_FENCED && g.addBlock().GetStatus() == raftlogv1.Result_STATUS_OK {
		g.t.Error("a fenced range took a block")
	}
}

func (g *group) addBlock() *raftlogv1.Result {
	g.serial++
	id := ulid.ULID{}
	if err := id.SetTime(uint64(1_790_000_000_000 + g.serial)); err != nil {
		g.t.Fatal(err)
	}
	binary.BigEndian.PutUint64(id[8:], uint64(g.serial))
	at := int64(id.Time())
	return g.apply(raftlogv1.Kind_KIND_ADD_BLOCK, g.of, &metastorev1.BlockMeta{
		FormatVersion: 1, Id: id.String(), Tenant: 1, Shard: uint32(g.serial%7) + 1, MinTime: at, MaxTime: at, CompactionLevel: 1, Size: 1000,
		StringTable: []string{"", "anna", "service_name", "cart"},
		Datasets:    []*metastorev1.Dataset{{Tenant: 1, Name: 3, MinTime: at, MaxTime: at, Size: 1000, Labels: []int32{1, 2, 3}}},
	})
}

func (g *group) apply(kind raftlogv1.Kind, of *clusterv1.Range, payload interface{ MarshalVT() ([]byte, error) }) *raftlogv1.Result {
	g.t.Helper()
	encoded, err := payload.MarshalVT()
	if err != nil {
		g.t.Fatal(err)
	}
	g.index++
	command := &raftlogv1.Command{Kind: kind, RequestId: binary.BigEndian.AppendUint64(make([]byte, 8), g.index), Payload: encoded}
	if of != nil {
		command.Range = &clusterv1.RangeRef{Keyspace: of.GetKeyspace(), Lo: of.GetLo(), Hi: of.GetHi(), Epoch: of.GetEpoch()}
	}
	entry, err := (&raftlogv1.Entry{ProposedAt: g.index, Commands: []*raftlogv1.Command{command}}).MarshalVT()
	if err != nil {
		g.t.Fatal(err)
	}
	applied, err := g.machine.Update([]sm.Entry{{Index: g.index, Cmd: entry}})
	if err != nil {
		g.t.Fatal(err)
	}
	results := &raftlogv1.Results{}
	if err := results.UnmarshalVT(applied[0].Result.Data); err != nil {
		g.t.Fatal(err)
	}
	return results.GetResults()[0]
}
