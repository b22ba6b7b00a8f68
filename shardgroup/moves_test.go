package shardgroup_test

import (
	"context"
	"flag"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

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
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(3, 3, movesQuickly)
		end := cl.clients().busy()
		for turn := range 6 {
			m := cl.ranges()
			keyspace := []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM}[turn%2]
			r := m.Lookup(keyspace, clusterv1.TenantPoint(clientTenants[turn/2], 1))
			if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
				r = m.Lookup(keyspace, clusterv1.StreamPoint(1))
			}
			to := next(m, r.GetGroupId())
			cl.ended(cl.move(r, to), clusterv1.Operation_STATE_DONE)
			if now := cl.ranges().Lookup(keyspace, r.GetLo()); now.GetGroupId() != to || now.GetEpoch() <= r.GetEpoch() {
				t.Errorf("range %v became %v", r, now)
			}
		}
		end()
		if cl.rows.Load() == 0 {
			t.Error("only empty ranges have moved")
		}
	})
}

// cut splits the tenant ranges so that one range is exactly the given span, and returns that range.
func (cl *cluster) cut(lo, hi uint64) *clusterv1.Range {
	cl.t.Helper()
	for _, at := range []uint64{lo, hi} {
		if r := cl.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, at); r.GetLo() != at {
			cl.ended(cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{
				Split: &nodev1.SplitAction{RangeId: r.GetRangeId(), At: at}}}).GetOperationId(), clusterv1.Operation_STATE_DONE)
		}
	}
	r := cl.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, lo)
	if r.GetLo() != lo || r.GetHi() != hi {
		cl.t.Fatalf("range %v is not from %x to %x", r, lo, hi)
	}
	return r
}

// Small ranges can move: empty ones, and ones with a single tenant or part of a tenant.
func TestSmallRangesMove(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 3, movesQuickly)
		end := cl.clients().busy()
		wait.For(t, "data of a tenant", func() bool { return cl.held(clientTenants[0]) > 10 })
		lo, hi := clusterv1.TenantSpan(clientTenants[0])
		points := []uint64{clusterv1.TenantPoint(clientTenants[0], 1), clusterv1.TenantPoint(clientTenants[0], 2), clusterv1.TenantPoint(clientTenants[0], 3)}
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
			r, before := cl.cut(test.lo, test.hi), cl.rows.Load()
			to := next(cl.ranges(), r.GetGroupId())
			cl.ended(cl.move(r, to), clusterv1.Operation_STATE_DONE)
			if rows := cl.rows.Load() - before; (rows == 0) != test.empty {
				t.Errorf("%s: %d rows have moved", test.name, rows)
			}
			m := cl.ranges()
			for at, group := range map[uint64]uint64{test.lo - 1: r.GetGroupId(), test.lo: to, test.hi - 1: to, test.hi: r.GetGroupId()} {
				if got := m.Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, at).GetGroupId(); got != group {
					t.Errorf("%s: point %x is in group %d, want %d", test.name, at, got, group)
				}
			}
		}
		end()
	})
}

// held returns the number of a tenant's blocks in the tenant groups.
func (cl *cluster) held(tenant string) (blocks int) {
	cl.t.Helper()
	lo, hi := clusterv1.TenantSpan(tenant)
	for _, piece := range cl.ranges().Cover(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi) {
		answer := retried(cl.t, func() (*nodev1.QueryBlocksResponse, error) {
			return cl.node("a").Service().QueryBlocks(cl.t.Context(), &nodev1.QueryRequest{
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
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 2, movesQuickly)
		clients := cl.clients()
		end := clients.busy()
		stream := func() *clusterv1.Range {
			return cl.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1))
		}
		serial := 1_000_000
		writable := func(when string) {
			t.Helper()
			for range 3 {
				serial += 3 // a step of 3 keeps all blocks in one stream
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				block := testBlock(serial, "", 1, 0, clientTenants...)
				if _, err := clients.index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block}); err != nil {
					t.Errorf("%s: %v", when, err)
				}
				cancel()
			}
		}
		waits := func(id uint64, what string) {
			t.Helper()
			wait.For(t, "a move that waits: "+what, func() bool { return strings.Contains(cl.operation(id).GetProgress().GetWaits(), what) })
		}

		r := stream()
		to := next(cl.ranges(), r.GetGroupId())
		cl.away.Store(to)
		id := cl.move(r, to)
		waits(id, "no quorum")
		writable("the target has no quorum")
		cl.control(id, nodev1.ControlOperationAction_ACTION_PAUSE)
		waits(id, "paused")
		writable("the move is paused")
		cl.away.Store(0)
		writable("the target is back")
		if op := cl.operation(id); op.GetState() != clusterv1.Operation_STATE_RUNNING || !op.GetPaused() {
			t.Errorf("a move that is paused goes on: %v", op)
		}
		cl.control(id, nodev1.ControlOperationAction_ACTION_RESUME)
		cl.ended(id, clusterv1.Operation_STATE_DONE)

		r = stream()
		to = next(cl.ranges(), r.GetGroupId())
		cl.away.Store(to)
		id = cl.move(r, to)
		waits(id, "no quorum")
		cl.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
		writable("the move is cancelled")
		if op := cl.operation(id); op.GetState() != clusterv1.Operation_STATE_GIVEN_UP {
			t.Errorf("the target has left nothing, without a majority: %v", op)
		}
		cl.away.Store(0)
		cl.ended(id, clusterv1.Operation_STATE_FAILED)
		if now := stream(); now.GetGroupId() != r.GetGroupId() || now.GetEpoch() <= r.GetEpoch() {
			t.Errorf("range %v became %v", r, now)
		}
		end()
	})
}

// A move is cancelled at each step of its copy. The range must stay in its group, with all its data.
func TestMovesAreCancelled(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 2, movesQuickly)
		end := cl.clients().busy()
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
			cl.watch.Store(&watch)
			r := cl.ranges().Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1))
			id := cl.move(r, next(cl.ranges(), r.GetGroupId()))
			<-reached
			cl.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
			cl.watch.Store(nil)
			close(cancelled)
			cl.ended(id, clusterv1.Operation_STATE_FAILED)
			if now := cl.ranges().Lookup(r.GetKeyspace(), r.GetLo()); now.GetGroupId() != r.GetGroupId() {
				t.Errorf("%s: range %v became %v", at, r, now)
			}
		}
		end()
	})
}

var everyCrash = flag.Bool("moves.crashes", false, "TestMovesSurviveCrashes has every leader stop at every step")

// At each step of a move, the test restarts the leader of the source group, the target group or the directory. The range must still
// arrive, with nothing lost, duplicated or left in flight.
func TestMovesSurviveCrashes(t *testing.T) {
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
			simulated(t, func(t *testing.T, cl *cluster) {
				cl.foundByOptions(3, 2, movesQuickly)
				end := cl.clients().busy()
				for _, step := range test.steps {
					m := cl.ranges()
					r := m.Lookup(clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.TenantPoint(clientTenants[0], 1))
					to := next(m, r.GetGroupId())
					var operation uint64
					cl.crashAt(step.String(), test.victim(r.GetGroupId(), to), func() {
						if operation == 0 {
							operation = cl.move(r, to)
						}
					})
					cl.ended(operation, clusterv1.Operation_STATE_DONE)
				}
				end()
			})
		})
	}
}
