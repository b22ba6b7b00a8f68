package router

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (n *fakeNode) QueryGroups(ctx context.Context, in *nodev1.QueryGroupsRequest) (*nodev1.QueryGroupsResponse, error) {
	if err := n.check(ctx, "QueryGroups", 0, in); err != nil {
		return nil, err
	}
	out := &nodev1.QueryGroupsResponse{}
	for _, request := range in.GetRequests() {
		response, err := n.QueryStreams(ctx, request)
		if err != nil {
			response = &nodev1.QueryStreamsResponse{}
		}
		out.Responses = append(out.Responses, response)
	}
	return out, nil
}

// batchTenants is the number of tenants that withBatches creates. The tenant with the number n has n blocks.
const batchTenants = 12

func batchTenant(n int) string { return fmt.Sprintf("batched-%d", n) }

// withBatches is like withRounds for nodes in other processes. When the test starts, a round waits at the gate, and the queries of
// all tenants wait for the next round.
func withBatches(t *testing.T, nodes int, test func(*roundsRig)) {
	withRoundsOf(t, nodes, true, func(r *roundsRig) {
		r.start(tenantIn(r.truth, 3), rigSegments) // Tests break only group 5, so they do not affect this first round.
		for n := range batchTenants {
			for block := range n {
				r.add(newBlock(batchTenant(n), 1, 100+block))
			}
			r.start(batchTenant(n), rigSegments+n)
		}
		test(r)
	})
}

// ownCalls returns how many tenants of withBatches were read in calls of their own.
func (r *roundsRig) ownCalls() (tenants int) {
	for n := range batchTenants {
		tenants += min(1, r.alone(batchTenant(n), tenantSpace))
	}
	return tenants
}

func TestBatchesKeepTheChosenReplicas(t *testing.T) {
	withBatches(t, 3, func(r *roundsRig) {
		close(r.gate)
		r.queries.Wait()
		calls := map[string]int{}
		for _, e := range r.calls("QueryGroups") {
			if slices.ContainsFunc(e.request.(*nodev1.QueryGroupsRequest).GetRequests(), func(request *nodev1.QueryStreamsRequest) bool {
				return request.GetQueries()[0].GetQuery().GetTenants()[0] != tenantIn(r.truth, 3)
			}) {
				calls[e.node]++
			}
		}
		if len(calls) < 2 || slices.Max(slices.Collect(maps.Values(calls))) > 1 {
			t.Errorf("the second round's calls by node: %v; want its reads spread over the nodes, in one call each", calls)
		}
	})
}

func TestRoundMakesOneCallToEachNode(t *testing.T) {
	withBatches(t, 1, func(r *roundsRig) {
		r.queries.Go(func() {
			day := &metastorev1.QueryMetadataRequest{TenantId: []string{"long"}, Query: "{}", EndTime: (24 * time.Hour).Milliseconds()}
			if _, err := (&queryService{router: r.router}).QueryMetadata(r.t.Context(), day); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		began := time.Now()
		close(r.gate)
		r.queries.Wait()
		calls := r.calls("QueryGroups")
		if len(calls) != 2 || r.ownCalls() != 0 || time.Since(began) != 0 {
			t.Fatalf("two rounds made %d shared and %d other calls in %v: want one call each, without a wait", len(calls), r.ownCalls(), time.Since(began))
		}
		if requests := len(calls[1].request.(*nodev1.QueryGroupsRequest).GetRequests()); requests > 3+4 {
			t.Errorf("%d requests: want one for each of 3 groups with streams, and one for each of 4 groups with tenants", requests)
		}
		if r.alone("long", tenantSpace) != 1 || r.alone("long", streamSpace) != 0 {
			t.Error("a query of a day must read its tenant itself, and share only the streams")
		}
	})
}

// Each case checks, in roundsRig.start, that every query still finds exactly its blocks.
func TestReadsLeaveAFailedBatch(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*roundsRig)
		// pause is how long the tenants of group 5, which has no streams, stay out of batches. If all is false, other groups must not be affected.
		pause time.Duration
		all   bool
	}{
		"an older node": {func(r *roundsRig) {
			r.setBefore(failing("QueryGroups", 1, status.Error(codes.Unimplemented, "unknown")))
		}, time.Minute, true},
		"a failed call": {func(r *roundsRig) { r.setBefore(failing("QueryGroups", 1, status.Error(codes.Unavailable, "broken"))) }, 10 * time.Second, true},
		"too large for one group": {func(r *roundsRig) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.aloneIn = []uint64{5}
		}, time.Second, false},
		"a failed group": {func(r *roundsRig) {
			r.setBefore(func(e entry) error {
				if e.call == "QueryStreams" && e.group == 5 {
					return status.Error(codes.DeadlineExceeded, "no leader confirms the read")
				}
				return nil
			})
		}, 10 * time.Second, false},
		"a moved range": {func(r *roundsRig) {
			keyspace, point := clusterv1.BlockPoint(tenantIn(r.truth, 5), 1)
			r.move(r.t, keyspace, point, 2)
		}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, 1, func(r *roundsRig) {
				test.prepare(r)
				close(r.gate)
				r.queries.Wait()
				if own := r.ownCalls(); own == 0 || (own == batchTenants) != test.all {
					t.Errorf("%d of %d tenants were read in calls of their own", own, batchTenants)
				}
				if test.pause == 0 {
					return
				}
				batched := func() bool {
					calls := len(r.calls("QueryStreams"))
					r.start(tenantIn(r.truth, 5), rigSegments)
					return slices.ContainsFunc(r.calls("QueryStreams")[calls:], func(e entry) bool { return e.group == 5 })
				}
				time.Sleep(test.pause - time.Millisecond) // in simulated time
				if batched() {
					t.Error("the group did not stay out of batches")
				}
				time.Sleep(time.Millisecond)
				if !batched() {
					t.Error("the group did not return to batches")
				}
			})
		})
	}
}

func TestBatchOutlivesACallerThatLeft(t *testing.T) {
	withBatches(t, 1, func(r *roundsRig) {
		ctx, cancel := context.WithCancel(r.t.Context())
		r.queries.Go(func() {
			if _, err := query(ctx, r.router, "gone"); status.Code(err) != codes.Canceled {
				t.Errorf("the caller that left gets %v", err)
			}
		})
		synctest.Wait()
		cancel()
		synctest.Wait()
		began := time.Now()
		close(r.gate)
		r.queries.Wait()
		if took := time.Since(began); took > 5*time.Millisecond || r.ownCalls() != 0 {
			t.Errorf("the other queries took %v, and made %d calls of their own", took, r.ownCalls())
		}
	})
}

func TestOnlyPagesAreBatchedWithinAProcess(t *testing.T) {
	withRounds(t, func(r *roundsRig) {
		r.start("first", rigSegments)
		for tenant, panels := range map[string]int{"page": 3, "pair": 2} {
			r.add(newBlock(tenant, 1, 100))
			for panel := range panels {
				r.queries.Go(func() {
					request := &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, Query: fmt.Sprintf(`{service_name="%d"}`, panel)}
					response, err := (&queryService{router: r.router}).QueryMetadata(r.t.Context(), request)
					if err != nil || len(passed(t, response).GetBlocks()) != rigSegments+1 {
						t.Errorf("panel %d of %s gets a wrong response: %v", panel, tenant, err)
					}
				})
			}
		}
		synctest.Wait()
		close(r.gate)
		r.queries.Wait()
		if page, pair := r.alone("page", tenantSpace), r.alone("pair", tenantSpace); page != 0 || pair != 2 {
			t.Errorf("the page made %d calls of its own, and the two queries %d", page, pair)
		}
	})
}
