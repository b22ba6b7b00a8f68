package shardgroup_test

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// newMoveSite is like newSite, but with frequent heartbeats, so that the controller reacts quickly.
func newMoveSite(t testing.TB, nodes, groups int) *site {
	t.Helper()
	return newSiteWith(t, nodes, groups, func(o *shardgroup.Options) { o.HeartbeatInterval = 50 * time.Millisecond })
}

// steps is called for each step of a move, on the node that proposes it.
func (s *site) steps(group uint64, step *raftlogv1.MoveStep) error {
	if s.away.Load() == group {
		return fmt.Errorf("%w: group %d has no majority", fault.ErrNotReady, group)
	}
	s.rows.Add(uint64(len(step.GetRows())))
	s.passed(step.GetStep().String())
	return nil
}

// ask sends a call to the running nodes until one of them succeeds.
func ask[A any](s *site, call func(context.Context, nodev1.NodeServiceClient) (A, error)) A {
	s.Helper()
	var answer A
	await(s, "the directory's leader", func() bool {
		for _, node := range s.seeds() {
			ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
			var err error
			answer, err = call(ctx, node)
			cancel()
			switch status.Code(err) {
			case codes.OK:
				return true
			case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
			default:
				// Tolerate this error: with this test's short heartbeat interval, nodes on a busy machine sometimes appear dead.
				if !strings.Contains(err.Error(), "voters alive") {
					s.Fatal(err)
				}
			}
		}
		return false
	})
	return answer
}

func (s *site) state() *nodev1.ClusterStateResponse {
	s.Helper()
	return ask(s, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.ClusterStateResponse, error) {
		return node.ClusterState(ctx, &nodev1.ClusterStateRequest{})
	})
}

func (s *site) ranges() *clusterv1.Map {
	s.Helper()
	m, err := clusterv1.NewMap(s.state().GetMap())
	if err != nil {
		s.Fatal(err)
	}
	return m
}

func (s *site) operate(request *nodev1.OperateRequest) *nodev1.OperateResponse {
	s.Helper()
	id := uuid.New()
	request.RequestId = id[:]
	return ask(s, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.OperateResponse, error) {
		return node.Operate(ctx, request)
	})
}

// move starts to move a range, and returns the operation's id.
func (s *site) move(r *clusterv1.Range, group uint64) uint64 {
	s.Helper()
	return s.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: r.GetRangeId(),
		GroupId: group}}}).GetOperationId()
}

func (s *site) control(operation uint64, action nodev1.ControlOperationAction_Action) {
	s.Helper()
	s.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ControlOperation{
		ControlOperation: &nodev1.ControlOperationAction{OperationId: operation, Action: action}}})
}

// operation returns the directory's record of an operation.
func (s *site) operation(id uint64) *clusterv1.Operation {
	s.Helper()
	operations := s.state().GetOperations()
	i := slices.IndexFunc(operations, func(op *clusterv1.Operation) bool { return op.GetOperationId() == id })
	if i < 0 {
		s.Fatalf("operation %d is not known", id)
	}
	return operations[i]
}

// ended waits for an operation to end, and checks its final state.
func (s *site) ended(id uint64, want clusterv1.Operation_State) {
	s.Helper()
	var op *clusterv1.Operation
	await(s, fmt.Sprint("the end of operation ", id), func() bool {
		op = s.operation(id)
		return op.Ended()
	})
	if op.GetState() != want {
		s.Errorf("the operation has ended as %v", op)
	}
}

// busy runs clients that add, query and compact, until the returned function is called. That function checks that all added data is
// found, and that no work is pending.
func (s *site) busy() (end func()) {
	ctx, stop := context.WithCancel(s.Context())
	var others sync.WaitGroup
	others.Go(func() { s.worker(ctx) })
	others.Go(func() {
		for serial := 0; ctx.Err() == nil; serial++ {
			s.add(serial)
			pace(ctx, 5*time.Millisecond)
		}
	})
	others.Go(func() {
		for turn := 0; ctx.Err() == nil; turn++ {
			s.check(ctx, siteTenants[turn%len(siteTenants)])
			pace(ctx, 5*time.Millisecond)
		}
	})
	s.Cleanup(func() {
		stop()
		others.Wait()
	})
	return func() {
		s.Helper()
		stop()
		others.Wait()
		working, done := context.WithCancel(s.Context())
		defer done()
		others.Go(func() { s.worker(working) })
		s.settled(s.ranges())
		done()
		others.Wait()
		for _, tenant := range siteTenants {
			await(s, "a query", func() bool { return s.check(s.Context(), tenant) })
		}
		if s.reads < 10 {
			s.Errorf("%d queries were answered", s.reads)
		}
	}
}

// next returns the data group that follows the given one.
func next(m *clusterv1.Map, group uint64) uint64 {
	groups := m.Proto().GetGroups()
	i := slices.IndexFunc(groups, func(g *clusterv1.Group) bool { return g.GetGroupId() == group })
	if to := groups[(i+1)%len(groups)].GetGroupId(); to != clusterv1.DirectoryGroup {
		return to
	}
	return groups[(i+2)%len(groups)].GetGroupId()
}

// Stream and tenant ranges move between groups while clients add, query and compact. Each query must find all data exactly once.
func TestRangesMove(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 3, 3)
	end := s.busy()
	for turn := range 6 {
		m := s.ranges()
		keyspace := []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM}[turn%2]
		r := m.Lookup(keyspace, clusterv1.TenantPoint(siteTenants[turn/2], 1))
		if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
			r = m.Lookup(keyspace, clusterv1.StreamPoint(1))
		}
		to := next(m, r.GetGroupId())
		s.ended(s.move(r, to), clusterv1.Operation_STATE_DONE)
		if now := s.ranges().Lookup(keyspace, r.GetLo()); now.GetGroupId() != to || now.GetEpoch() <= r.GetEpoch() {
			t.Errorf("range %v became %v", r, now)
		}
	}
	end()
	if s.rows.Load() == 0 {
		t.Error("only empty ranges have moved")
	}
}

// cut splits the tenant ranges so that one range is exactly the given span, and returns that range.
func (s *site) cut(lo, hi uint64) *clusterv1.Range {
	s.Helper()
	for _, at := range []uint64{lo, hi} {
		if r := s.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, at); r.GetLo() != at {
			s.ended(s.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{
				Split: &nodev1.SplitAction{RangeId: r.GetRangeId(), At: at}}}).GetOperationId(), clusterv1.Operation_STATE_DONE)
		}
	}
	r := s.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, lo)
	if r.GetLo() != lo || r.GetHi() != hi {
		s.Fatalf("range %v is not from %x to %x", r, lo, hi)
	}
	return r
}

// Small ranges can move: empty ones, and ones with a single tenant or part of a tenant.
func TestSmallRangesMove(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 1, 3)
	end := s.busy()
	await(t, "data of a tenant", func() bool { return s.held(siteTenants[0]) > 10 })
	lo, hi := clusterv1.TenantSpan(siteTenants[0])
	points := []uint64{clusterv1.TenantPoint(siteTenants[0], 1), clusterv1.TenantPoint(siteTenants[0], 2), clusterv1.TenantPoint(siteTenants[0], 3)}
	slices.Sort(points)
	for _, test := range []struct {
		name   string
		lo, hi uint64
		empty  bool
	}{
		{"one tenant", lo, hi, false},
		{"a part of a tenant", points[1], points[2], false},
		{"no data", hi + 8, hi + 9, true},
	} {
		r, before := s.cut(test.lo, test.hi), s.rows.Load()
		to := next(s.ranges(), r.GetGroupId())
		s.ended(s.move(r, to), clusterv1.Operation_STATE_DONE)
		if rows := s.rows.Load() - before; (rows == 0) != test.empty {
			t.Errorf("%s: %d rows have moved", test.name, rows)
		}
		m := s.ranges()
		for at, group := range map[uint64]uint64{test.lo - 1: r.GetGroupId(), test.lo: to, test.hi - 1: to, test.hi: r.GetGroupId()} {
			if got := m.Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, at).GetGroupId(); got != group {
				t.Errorf("%s: point %x is in group %d, want %d", test.name, at, got, group)
			}
		}
	}
	end()
}

// held returns the number of a tenant's blocks in the tenant groups.
func (s *site) held(tenant string) (blocks int) {
	s.Helper()
	lo, hi := clusterv1.TenantSpan(tenant)
	for _, piece := range s.ranges().Cover(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi) {
		answer := retried(s, func() (*nodev1.QueryBlocksResponse, error) {
			return s.c.node(0).Service().QueryBlocks(s.Context(), &nodev1.QueryRequest{
				GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{piece.Ref}, Tenants: []string{tenant}, EndTime: 1 << 62, Selector: "{}",
			})
		})
		blocks += len(answer.GetBlocks())
	}
	return blocks
}

// A range keeps accepting writes while the target group of its move has no majority, while the move is paused, and after the move is
// cancelled. Cancelling works even though the target group is unavailable.
func TestMovesWaitForTheirTarget(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 1, 2)
	end := s.busy()
	stream := func() *clusterv1.Range {
		return s.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1))
	}
	serial := 1_000_000
	writable := func(when string) {
		t.Helper()
		for range 3 {
			serial += 3 // a step of 3 keeps all blocks in one stream
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			block := testBlock(serial, "", 1, 0, siteTenants...)
			if _, err := s.index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block}); err != nil {
				t.Errorf("%s: %v", when, err)
			}
			cancel()
		}
	}
	waits := func(id uint64, what string) {
		t.Helper()
		await(t, "a move that waits: "+what, func() bool { return strings.Contains(s.operation(id).GetProgress().GetWaits(), what) })
	}

	r := stream()
	to := next(s.ranges(), r.GetGroupId())
	s.away.Store(to)
	id := s.move(r, to)
	waits(id, "no majority")
	writable("the target has no majority")
	s.control(id, nodev1.ControlOperationAction_ACTION_PAUSE)
	waits(id, "paused")
	writable("the move is paused")
	s.away.Store(0)
	writable("the target is back")
	if op := s.operation(id); op.GetState() != clusterv1.Operation_STATE_RUNNING || !op.GetPaused() {
		t.Errorf("a move that is paused goes on: %v", op)
	}
	s.control(id, nodev1.ControlOperationAction_ACTION_RESUME)
	s.ended(id, clusterv1.Operation_STATE_DONE)

	r = stream()
	to = next(s.ranges(), r.GetGroupId())
	s.away.Store(to)
	id = s.move(r, to)
	waits(id, "no majority")
	s.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
	writable("the move is cancelled")
	if op := s.operation(id); op.GetState() != clusterv1.Operation_STATE_GIVEN_UP {
		t.Errorf("the target has left nothing, without a majority: %v", op)
	}
	s.away.Store(0)
	s.ended(id, clusterv1.Operation_STATE_FAILED)
	if now := stream(); now.GetGroupId() != r.GetGroupId() || now.GetEpoch() <= r.GetEpoch() {
		t.Errorf("range %v became %v", r, now)
	}
	end()
}

// A move is cancelled at each step of its copy. The range must stay in its group, with all its data.
func TestMovesAreCancelled(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 1, 2)
	end := s.busy()
	for _, at := range []raftlogv1.MoveStep_Step{
		raftlogv1.MoveStep_STEP_OPEN, raftlogv1.MoveStep_STEP_RECEIVE, raftlogv1.MoveStep_STEP_ROWS,
		raftlogv1.MoveStep_STEP_FENCE, raftlogv1.MoveStep_STEP_COMPLETE, raftlogv1.MoveStep_STEP_SEAL,
	} {
		reached, cancelled := make(chan struct{}), make(chan struct{})
		var once sync.Once
		watch := func(step string) {
			if step == at.String() {
				once.Do(func() { close(reached) })
				<-cancelled
			}
		}
		s.watch.Store(&watch)
		r := s.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1))
		id := s.move(r, next(s.ranges(), r.GetGroupId()))
		<-reached
		s.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
		s.watch.Store(nil)
		close(cancelled)
		s.ended(id, clusterv1.Operation_STATE_FAILED)
		if now := s.ranges().Lookup(r.GetKeyspace(), r.GetLo()); now.GetGroupId() != r.GetGroupId() {
			t.Errorf("%s: range %v became %v", at, r, now)
		}
	}
	end()
}

var everyCrash = flag.Bool("moves.crashes", false, "TestMovesSurviveCrashes has every leader stop at every step")

// At each step of a move, the test restarts the leader of the source group, the target group or the directory. The range must still
// arrive, with nothing lost, duplicated or left in flight.
func TestMovesSurviveCrashes(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	all := []raftlogv1.MoveStep_Step{
		raftlogv1.MoveStep_STEP_OPEN, raftlogv1.MoveStep_STEP_RECEIVE, raftlogv1.MoveStep_STEP_ROWS, raftlogv1.MoveStep_STEP_FENCE, raftlogv1.MoveStep_STEP_COMPLETE,
		raftlogv1.MoveStep_STEP_SEAL, raftlogv1.MoveStep_STEP_OWN, raftlogv1.MoveStep_STEP_LEAVE, raftlogv1.MoveStep_STEP_PURGE,
	}
	for _, test := range []struct {
		name   string
		victim func(source, target uint64) uint64
		steps  []raftlogv1.MoveStep_Step
	}{
		{"source", func(source, _ uint64) uint64 { return source }, []raftlogv1.MoveStep_Step{all[2], all[3], all[7]}},
		{"target", func(_, target uint64) uint64 { return target }, []raftlogv1.MoveStep_Step{all[1], all[4], all[6]}},
		{"directory", func(_, _ uint64) uint64 { return clusterv1.DirectoryGroup }, []raftlogv1.MoveStep_Step{all[0], all[5], all[8]}},
	} {
		if *everyCrash {
			test.steps = all
		}
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t, 3, 2)
			end := s.busy()
			for _, step := range test.steps {
				m := s.ranges()
				r := m.Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.TenantPoint(siteTenants[0], 1))
				to := next(m, r.GetGroupId())
				var operation uint64
				s.crashAt(step.String(), test.victim(r.GetGroupId(), to), func() {
					if operation == 0 {
						operation = s.move(r, to)
					}
				})
				s.ended(operation, clusterv1.Operation_STATE_DONE)
			}
			end()
		})
	}
}
