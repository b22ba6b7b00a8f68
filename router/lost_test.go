package router

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/partial"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
)

// These tests sleep in simulated time. The groups 2 and 3 have streams and tenants, and 4 and 5 only tenants.
const streamGroup, tenantGroup, healthyGroup = 3, 4, 5

type outage struct {
	*fakeCluster
	t        *testing.T
	router   *Router
	registry *prometheus.Registry
	// leaderless is the group whose calls fail, and whose replicas know no leader.
	leaderless atomic.Uint64
}

func withOutage(t *testing.T, partialQueries bool, test func(*outage)) {
	synctest.Test(t, func(t *testing.T) {
		o := &outage{fakeCluster: newFakeCluster(t, 4, 2, 3), t: t}
		o.truth.Proto().Cluster.Settings.PartialQueries = partialQueries
		o.statusOf = func(string) (replicas []*nodev1.GroupReplica) {
			for _, g := range o.truth.Proto().GetGroups() {
				replica := &nodev1.GroupReplica{GroupId: g.GroupId}
				if g.GroupId != o.leaderless.Load() {
					replica.LeaderReplicaId = g.Replicas[0].ReplicaId
				}
				replicas = append(replicas, replica)
			}
			return replicas
		}
		o.before = func(e entry) error {
			if e.group != 0 && e.group == o.leaderless.Load() {
				return routeFault(codes.Unavailable, clusterv1.RouteError_REASON_NOT_READY)
			}
			return nil
		}
		o.router, o.registry = o.startMeasured(t, Options{})
		test(o)
	})
}

// lose takes a group's leader away, and returns once the router has noticed.
func (o *outage) lose(group uint64) {
	o.leaderless.Store(group)
	_, err := query(o.t.Context(), o.router, tenantIn(o.truth, group))
	wantCode(o.t, err, codes.Unavailable)
}

func (o *outage) streamIn(group uint64) uint32 {
	for shard := uint32(1); ; shard++ {
		if o.truth.Lookup(clusterv1.BlockPoint("", shard)).GetGroupId() == group {
			return shard
		}
	}
}

// trailers records the trailer of a call that bypasses gRPC.
type trailers struct {
	grpc.ServerTransportStream
	md metadata.MD
}

func (s *trailers) SetTrailer(md metadata.MD) error {
	s.md = metadata.Join(s.md, md)
	return nil
}

func (o *outage) caller(headers ...string) (context.Context, *trailers) {
	stream := &trailers{}
	ctx := metadata.NewIncomingContext(o.t.Context(), metadata.Pairs(headers...))
	return grpc.NewContextWithServerTransportStream(ctx, stream), stream
}

func TestLostGroupFailsCallsAtOnce(t *testing.T) {
	withOutage(t, false, func(o *outage) {
		o.lose(tenantGroup)
		sick, began, reads := tenantIn(o.truth, tenantGroup), time.Now(), len(o.calls("QueryBlocks"))
		_, queryErr := query(o.t.Context(), o.router, sick)
		for _, err := range []error{queryErr, addBlock(o.t.Context(), o.router, newBlock(sick, 1, 1))} {
			wantCode(o.t, err, codes.Unavailable)
			if !strings.Contains(err.Error(), "group 4 has no quorum") {
				o.t.Errorf("the error does not name the group: %v", err)
			}
		}
		if more := len(o.calls("QueryBlocks")) - reads; more > 0 || time.Since(began) > 0 {
			o.t.Errorf("hopeless calls took %s, and read %d groups", time.Since(began), more)
		}
		if _, err := query(o.t.Context(), o.router, tenantIn(o.truth, healthyGroup)); err != nil {
			o.t.Errorf("a healthy tenant gets %v", err)
		}
		o.leaderless.Store(0)
		time.Sleep(time.Second)
		if _, err := query(o.t.Context(), o.router, sick); err != nil {
			o.t.Errorf("a second after the group's return: %v", err)
		}
		probes := len(o.calls("GroupStatus"))
		time.Sleep(time.Minute)
		if more := len(o.calls("GroupStatus")) - probes; more > 0 {
			o.t.Errorf("%d probes after the group's return", more)
		}
	})
}

func TestLearnerHidesNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 2, 3)
		c.truth.Group(tenantGroup).Replicas[2].Role = clusterv1.ReplicaRole_REPLICA_ROLE_LEARNER
		c.statusOf = func(node string) []*nodev1.GroupReplica {
			if node == "n3" {
				return []*nodev1.GroupReplica{{GroupId: tenantGroup, LeaderReplicaId: 1}}
			}
			return nil
		}
		// The learner's node is asked because of the other group.
		c.before = dead(tenantGroup, healthyGroup)
		r := c.start(t, Options{})
		wantCode(t, addBlock(t.Context(), r, newBlock(tenantIn(c.truth, healthyGroup), 1, 1)), codes.Unavailable)
		var err error
		for range 10 {
			err = addBlock(t.Context(), r, newBlock(tenantIn(c.truth, tenantGroup), 1, 1))
		}
		if !strings.Contains(fmt.Sprint(err), "group 4 has no quorum") {
			t.Errorf("got %v", err)
		}
	})
}

func TestElectionsAreNoLoss(t *testing.T) {
	withOutage(t, false, func(o *outage) {
		for range 3 {
			o.leaderless.Store(tenantGroup)
			time.AfterFunc(9*time.Second, func() { o.leaderless.Store(0) })
			if _, err := query(o.t.Context(), o.router, tenantIn(o.truth, tenantGroup)); err != nil {
				o.t.Error(err)
			}
		}
	})
}

// Adds time out on slow nodes, but queries have more time, and must keep it.
func TestSlowNodesAreNoLoss(t *testing.T) {
	withOutage(t, false, func(o *outage) {
		o.setBefore(func(e entry) error { return backoff.Wait(e.ctx, 4*time.Second) })
		tenant := tenantIn(o.truth, tenantGroup)
		for range 20 {
			wantCode(o.t, addBlock(o.t.Context(), o.router, newBlock(tenant, 1, 1)), codes.Unavailable)
		}
		if _, err := query(o.t.Context(), o.router, tenant); err != nil {
			o.t.Error(err)
		}
	})
}

func TestDroppedIsLikeCrashed(t *testing.T) {
	withOutage(t, false, func(o *outage) {
		sick := tenantIn(o.truth, tenantGroup)
		_, done := o.running(sick, 1)
		_, running := o.running(sick, 1)
		_, other := o.running(tenantIn(o.truth, healthyGroup), 1)
		o.queue(healthyGroup, 1, 40, int64(time.Hour))
		o.leaderless.Store(tenantGroup)
		for began := time.Now(); time.Since(began) < 15*time.Second; time.Sleep(time.Second) {
			_, err := pollJobs(o.t.Context(), o.router, 2, succeeded(done))
			wantCode(o.t, err, codes.Unavailable)
		}
		response := mustPoll(o.t, o.router, 2, succeeded(done), running, other)
		if len(response.CompactionJobs) != 2 || len(response.Assignments) != 4 {
			o.t.Errorf("the worker does not keep two jobs and get two more: %v", response)
		}
		if n := counter(o.t, o.registry, "skerry_router_poll_updates_total", "outcome", "dropped"); n != 1 {
			o.t.Errorf("%v results count as dropped", n)
		}
	})
}

func TestCompleteQuerySharesNoPartialResult(t *testing.T) {
	for _, header := range []string{StrictHeader, partial.RefuseHeader} {
		withOutage(t, true, func(o *outage) {
			o.lose(streamGroup)
			tenant, cpu := tenantIn(o.truth, healthyGroup), make(chan struct{})
			o.router.identical.inProgress.Add(1) // Only a busy router shares results.
			o.router.identical.yield = func() { <-cpu }
			var queries sync.WaitGroup
			for range 2 {
				queries.Go(func() {
					ctx, trailer := o.caller()
					if _, err := query(ctx, o.router, tenant); err != nil || len(trailer.md[partial.Trailer]) == 0 {
						o.t.Errorf("a frontend gets %v with the trailer %v, want a partial response", err, trailer.md)
					}
				})
			}
			synctest.Wait()
			var err error
			queries.Go(func() {
				ctx, _ := o.caller(header, "1")
				_, err = query(ctx, o.router, tenant)
			})
			synctest.Wait()
			close(cpu)
			queries.Wait()
			wantCode(o.t, err, codes.Unavailable)
			if n := counter(o.t, o.registry, "skerry_router_shared_queries_total", "outcome", "identical"); n != 1 {
				o.t.Errorf("%v queries got a shared result, want only the second frontend's", n)
			}
		})
	}
}

func TestPartialIsASubset(t *testing.T) {
	for _, setting := range []bool{false, true} {
		withOutage(t, setting, func(o *outage) {
			tenant, stream := tenantIn(o.truth, healthyGroup), o.streamIn(streamGroup)
			// The tenant's group has accepted block 1, which the lost stream's outbox still holds.
			o.issue(stream, nil, newBlock(tenant, stream, 1))
			o.accept(fakePair{stream, tenant})
			o.add(newBlock("", stream, 2))
			o.add(newBlock("", o.streamIn(2), 3))
			o.leaderless.Store(streamGroup)
			// The first round starts before the loss is known.
			for round := range 2 {
				ctx, trailer := o.caller()
				ids, err := query(ctx, o.router, tenant)
				if !setting {
					wantCode(o.t, err, codes.Unavailable)
				} else if got := fmt.Sprint(ids, trailer.md[partial.Trailer]); got != fmt.Sprint([]string{blockID(3), blockID(1)}, []int{3}) {
					o.t.Errorf("round %d: got %s, %v", round, got, err)
				}
			}
			for _, header := range []string{StrictHeader, partial.RefuseHeader} {
				ctx, _ := o.caller(header, "1")
				_, err := query(ctx, o.router, tenant)
				wantCode(o.t, err, codes.Unavailable)
				_, err = (&tenantService{router: o.router}).GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
				wantCode(o.t, err, codes.Unavailable)
			}
			ctx, trailer := o.caller()
			_, err := (&tenantService{router: o.router}).GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
			counted := counter(o.t, o.registry, "skerry_router_partial_responses_total", "call", "GetTenant")
			if err != nil || !slices.Equal(trailer.md[partial.Trailer], []string{"3"}) || counted != 1 {
				o.t.Errorf("GetTenant: %v, trailer %v, counted %v times", err, trailer.md, counted)
			}
			_, err = query(o.t.Context(), o.router, tenantIn(o.truth, streamGroup))
			wantCode(o.t, err, codes.Unavailable)
		})
	}
}
