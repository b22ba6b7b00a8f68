package router

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/partial"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
)

// busyRouter has a query in progress, and lets further ones wait for a CPU until cpu is closed. Its nodes have one
// segment, and hold back what they have read until responses is closed.
type busyRouter struct {
	*fakeCluster
	t              *testing.T
	router         *Router
	queries        sync.WaitGroup
	cpu, responses chan struct{}
}

func withBusyRouter(t *testing.T, test func(*busyRouter)) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 1)
		c.add(newBlock("", 0, 1))
		r := &busyRouter{fakeCluster: c, t: t, cpu: make(chan struct{}), responses: make(chan struct{})}
		c.after = func(e entry) {
			if e.call == "QueryBlocks" {
				<-r.responses
			}
		}
		r.router = c.start(t, Options{})
		r.router.identical.yield = func() { <-r.cpu }
		r.ask("other", 1)
		test(r)
		close(r.responses)
		r.queries.Wait()
	})
}

// ask runs a query until it waits, and checks later that it finds the given number of blocks.
func (r *busyRouter) ask(tenant string, want int) {
	r.queries.Go(func() {
		if found, err := query(r.t.Context(), r.router, tenant); err != nil || len(found) != want {
			r.t.Errorf("tenant %s: %d blocks, want %d: %v", tenant, len(found), want, err)
		}
	})
	synctest.Wait()
}

func TestIdenticalQueriesAreFresh(t *testing.T) {
	withBusyRouter(t, func(r *busyRouter) {
		r.ask("a", 2)
		r.ask("b", 1)
		r.add(newBlock("a", 1, 100))
		r.ask("a", 2)
		close(r.cpu)
		synctest.Wait()
		r.add(newBlock("a", 1, 101))
		r.ask("a", 3) // It is identical to a running query, but must not use what that has read.
		calls := map[string]int{}
		for _, e := range r.calls("QueryBlocks") {
			calls[e.request.(*nodev1.QueryRequest).GetTenants()[0]]++
		}
		if calls["b"] == 0 || calls["a"] != 2*calls["b"] {
			r.t.Errorf("the calls by tenant are %v, want those of two queries for a", calls)
		}
	})
}

func TestOnlyIdenticalQueriesShareAResult(t *testing.T) {
	type request = metastorev1.QueryMetadataRequest
	for name, test := range map[string]struct {
		both, second      *request // the changes to both queries, and to the second one
		header            string
		forLabels, shared bool
	}{
		"identical":        {shared: true},
		"another start":    {second: &request{StartTime: 2}},
		"another end":      {second: &request{EndTime: 8}},
		"another selector": {second: &request{Query: `{service_name="x"}`}},
		"other labels":     {second: &request{Labels: []string{"pod"}}},
		"a label query":    {forLabels: true},
		"several tenants":  {both: &request{TenantId: []string{"b"}}},
		"strict":           {header: StrictHeader},
		"complete":         {header: partial.RefuseHeader},
		"explained":        {header: ExplainHeader},
	} {
		t.Run(name, func(t *testing.T) {
			var results [2]*queryResult
			withBusyRouter(t, func(r *busyRouter) {
				ask := func(ctx context.Context, i int, query *request, forLabels bool) {
					r.queries.Go(func() {
						var err error
						if results[i], err = r.router.query(ctx, newSelection(query, query.TenantId), forLabels); err != nil {
							r.t.Error(err)
						}
					})
					synctest.Wait()
				}
				first := &request{TenantId: []string{"a"}, StartTime: 1, EndTime: 9, Query: "{}", Labels: []string{"zone"}}
				proto.Merge(first, test.both)
				second := proto.CloneOf(first)
				proto.Merge(second, test.second)
				ask(r.t.Context(), 0, first, false)
				ask(metadata.NewIncomingContext(r.t.Context(), metadata.Pairs(test.header, "1")), 1, second, test.forLabels)
				close(r.cpu)
			})
			if shared := results[0] == results[1]; shared != test.shared {
				t.Errorf("the queries share a result: %t, want %t", shared, test.shared)
			}
		})
	}
}

func TestIdenticalQueriesOutliveTheFirstCaller(t *testing.T) {
	withBusyRouter(t, func(r *busyRouter) {
		r.setBefore(func(e entry) error { return e.ctx.Err() })
		ctx, cancel := context.WithCancel(r.t.Context())
		r.queries.Go(func() {
			if _, err := query(ctx, r.router, "a"); status.Code(err) != codes.Canceled {
				r.t.Errorf("the caller that left gets %v", err)
			}
		})
		synctest.Wait()
		r.ask("a", 1)
		cancel()
		close(r.cpu)
	})
}

// lateContext has a deadline that it has not noticed yet, as if its timer waited for a CPU.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

// A node may report the first caller's deadline before that caller's context has ended.
func TestIdenticalQueriesKeepTheirOwnDeadlines(t *testing.T) {
	withBusyRouter(t, func(r *busyRouter) {
		short := lateContext{r.t.Context(), time.Now().Add(time.Second)}
		r.setBefore(func(e entry) error {
			if deadline, _ := e.ctx.Deadline(); deadline.Equal(short.deadline) {
				time.Sleep(time.Until(deadline))
				return status.Error(codes.DeadlineExceeded, "too late")
			}
			return nil
		})
		r.queries.Go(func() {
			if _, err := query(short, r.router, "a"); status.Code(err) != codes.DeadlineExceeded {
				r.t.Errorf("the caller with the short deadline gets %v", err)
			}
		})
		synctest.Wait()
		r.ask("a", 1)
		close(r.cpu)
	})
}

func TestNoQueryWaitsForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const network = 20 * time.Millisecond
		c := newFakeCluster(t, 4, 3, 1)
		router := c.start(t, Options{})
		synctest.Wait()
		c.setBefore(func(e entry) error { return backoff.Wait(e.ctx, network) })
		var all sync.WaitGroup
		for i := range 40 {
			all.Go(func() {
				began := time.Now()
				if _, err := query(t.Context(), router, blockID(i%5)); err != nil || time.Since(began) != network {
					t.Errorf("query %d takes %s, want %s: %v", i, time.Since(began), network, err)
				}
			})
			time.Sleep(time.Millisecond) // in simulated time
		}
		all.Wait()
	})
}
