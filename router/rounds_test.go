package router

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
)

// QueryStreams leaves queries alone in the groups that the field aloneIn lists.
func (n *fakeNode) QueryStreams(ctx context.Context, in *nodev1.QueryStreamsRequest) (*nodev1.QueryStreamsResponse, error) {
	out := &nodev1.QueryStreamsResponse{}
	all := slices.Clone(in.GetRanges())
	for _, q := range in.GetQueries() {
		all = append(all, q.GetQuery().GetRanges()...)
	}
	err := n.read(ctx, "QueryStreams", in.GetGroupId(), in, all, func(c *fakeCluster) {
		for _, q := range in.GetQueries() {
			ranges := slices.Concat(in.GetRanges(), q.GetQuery().GetRanges()) // Routers set only one of them.
			asked, one := &nodev1.QueryRequest{GroupId: in.GetGroupId(), Ranges: ranges, Tenants: q.GetQuery().GetTenants()}, &nodev1.StreamsResponse{}
			switch {
			case slices.Contains(c.aloneIn, in.GetGroupId()):
			case q.GetForLabels():
				one.Labels = c.queryLabels(asked)
			default:
				one.Blocks = c.queryBlocks(asked)
			}
			out.Responses = append(out.Responses, one)
		}
	})
	return out, err
}

// roundsRig is a cluster with a segment in each of 16 shards, and a query that stays in progress, so that all others join rounds.
type roundsRig struct {
	*fakeCluster
	t       *testing.T
	router  *Router
	queries sync.WaitGroup
	// Rounds wait for the gate after they have read their groups.
	gate chan struct{}
}

const rigSegments = 16

func withRounds(t *testing.T, test func(*roundsRig)) { withRoundsOf(t, 1, false, test) }

func withRoundsOf(t *testing.T, replicas int, remote bool, test func(*roundsRig)) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 3, replicas)
		nodes := Nodes(c)
		if remote {
			nodes = remoteNodes{c}
		}
		rig := &roundsRig{fakeCluster: c, t: t, router: c.startWith(t, Options{}, nodes), gate: make(chan struct{})}
		for shard := range uint32(rigSegments) {
			c.add(newBlock("", shard, int(shard)))
		}
		ctx, cancel := context.WithCancel(t.Context())
		c.mu.Lock()
		c.after = func(e entry) {
			if asked, alone := e.request.(*nodev1.QueryRequest); alone && asked.GetTenants()[0] == "slow" {
				<-ctx.Done()
			} else if !alone {
				select {
				case <-rig.gate:
				case <-e.ctx.Done():
				}
			}
		}
		c.mu.Unlock()
		var slow sync.WaitGroup
		slow.Go(func() { _, _ = query(ctx, rig.router, "slow") })
		synctest.Wait()
		test(rig)
		rig.queries.Wait()
		cancel()
		slow.Wait()
	})
}

// start runs a query until it waits, and checks later that it finds the given number of blocks.
func (r *roundsRig) start(tenant string, want int) {
	r.queries.Go(func() {
		if found, err := query(r.t.Context(), r.router, tenant); err != nil || len(found) != want {
			r.t.Errorf("tenant %s: %d blocks, want %d: %v", tenant, len(found), want, err)
		}
	})
	synctest.Wait()
}

// alone returns how many calls a tenant's queries have sent on their own for a keyspace.
func (r *roundsRig) alone(tenant string, keyspace clusterv1.Keyspace) (calls int) {
	for _, e := range r.calls("QueryBlocks") {
		if e.request.(*nodev1.QueryRequest).GetTenants()[0] == tenant &&
			slices.ContainsFunc(e.refs, func(ref *clusterv1.RangeRef) bool { return ref.GetKeyspace() == keyspace }) {
			calls++
		}
	}
	return calls
}

func TestRoundsAreFresh(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		r.start("a", rigSegments)
		r.add(newBlock("", 1, 100))
		r.start("a", rigSegments+2) // It is identical to a running query, but must not use what that has read.
		r.start("b", rigSegments+1)
		r.add(newBlock("a", 1, 101))
		r.start("a", rigSegments+2)
		close(r.gate)
		r.queries.Wait()
		if calls, own := len(r.calls("QueryStreams")), r.alone("a", tenantSpace); calls != 2*3 || own != 2 || r.alone("a", streamSpace) != 0 {
			t.Errorf("%d shared calls, and %d for the tenant's span: want two rounds, and two distinct queries", calls, own)
		}
	})
}

func TestFullRoundsStartAtOnce(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		for i := range 1 + nodev1.MaxStreamsQueries {
			r.start(blockID(i), rigSegments)
		}
		if calls := len(r.calls("QueryStreams")); calls != 2*3 {
			t.Errorf("%d calls, want two rounds at a time", calls)
		}
		close(r.gate)
	})
}

func TestQueriesGoOnAlone(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*roundsRig)
		alone   int
		pause   time.Duration
	}{
		"too large for one group": {func(r *roundsRig) { r.aloneIn = []uint64{3} }, 1, time.Second},
		"an older node": {func(r *roundsRig) {
			r.setBefore(failing("QueryStreams", 1, status.Error(codes.Unimplemented, "unknown")))
		}, 1, time.Minute},
		"a failed round": {func(r *roundsRig) { r.setBefore(failing("QueryStreams", 1, status.Error(codes.Internal, "broken"))) }, 3, time.Second},
		"a hanging round": {func(r *roundsRig) {
			r.setBefore(func(e entry) error {
				if e.call == "QueryStreams" && e.group == 3 && len(r.calls(e.call)) <= 3 {
					<-e.ctx.Done()
				}
				return e.ctx.Err()
			})
		}, 3, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withRounds(t, func(r *roundsRig) {
				close(r.gate)
				test.prepare(r)
				r.start("a", rigSegments)
				r.queries.Wait()
				if alone := r.alone("a", streamSpace); alone != test.alone {
					t.Errorf("the query called %d groups itself, want %d", alone, test.alone)
				}
				calls := len(r.calls("QueryStreams"))
				time.Sleep(test.pause - time.Millisecond)
				if r.start("b", rigSegments); len(r.calls("QueryStreams")) != calls {
					t.Error("rounds did not pause")
				}
				time.Sleep(time.Millisecond)
				if r.start("c", rigSegments); len(r.calls("QueryStreams")) != calls+3 {
					t.Error("rounds did not resume")
				}
			})
		})
	}
}

func TestIdenticalQueriesOutliveTheFirstCaller(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		r.start("a", rigSegments)
		ctx, cancel := context.WithCancel(r.t.Context())
		r.queries.Go(func() {
			if _, err := query(ctx, r.router, "b"); status.Code(err) != codes.Canceled {
				t.Errorf("the caller that left gets %v", err)
			}
		})
		synctest.Wait()
		r.start("b", rigSegments)
		r.start("c", rigSegments)
		cancel()
		synctest.Wait()
		close(r.gate)
	})
}

// A round of several queries is followed by a gap, in which further queries gather. A round of one query is not.
func TestSharedRoundsLeaveAGap(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		r.setBefore(func(e entry) error {
			if e.call == "QueryStreams" {
				time.Sleep(20 * time.Millisecond) // in simulated time
			}
			return nil
		})
		close(r.gate)
		began := time.Now()
		for _, tenant := range []string{"a", "b", "c"} {
			r.start(tenant, rigSegments)
		}
		r.queries.Wait()
		two := time.Since(began)
		r.start("d", rigSegments)
		r.queries.Wait()
		if three := time.Since(began); two != 40*time.Millisecond || three != 70*time.Millisecond {
			t.Errorf("two rounds end after %v, and the third after %v: want a gap of 10 ms only before the third", two, three)
		}
	})
}

// A query that arrives in the gap after a round joins the next round, even if it is the router's only query.
func TestOnlyQueryJoinsDuringAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 3, 1)
		r := &roundsRig{fakeCluster: c, t: t, router: c.start(t, Options{})}
		r.setBefore(func(e entry) error { return backoff.Wait(e.ctx, 20*time.Millisecond) })
		for _, tenant := range []string{"a", "b", "c", "d"} {
			r.start(tenant, 0)
		}
		r.queries.Wait()
		r.start("e", 0)
		r.queries.Wait()
		if idle, inGap := r.alone("a", streamSpace), r.alone("e", streamSpace); idle != 3 || inGap != 0 {
			t.Errorf("a query called %d groups with streams itself on an idle router, and %d in a gap: want 3 and 0", idle, inGap)
		}
	})
}

func TestQueriesWaitForOneBadRoundAtMost(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		r.setBefore(func(e entry) error {
			if e.call == "QueryStreams" {
				<-e.ctx.Done()
			}
			return e.ctx.Err()
		})
		began := time.Now()
		r.start("a", rigSegments)
		r.start("b", rigSegments)
		r.queries.Wait()
		if took := time.Since(began); took != time.Second {
			t.Errorf("the queries took %v, want the timeout of one round", took)
		}
	})
}
