package router

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/reasons"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// hanging makes nodes hang: their connections stay open, and nothing comes back.
func hanging(nodes ...string) func(entry) error {
	return func(e entry) error {
		for _, node := range nodes {
			if e.node == node {
				<-e.ctx.Done()
				return e.ctx.Err()
			}
		}
		return nil
	}
}

func query(ctx context.Context, r *Router, tenant string) ([]string, error) {
	answer, err := (&queryService{router: r}).QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, Query: "{}"})
	if err != nil {
		return nil, err
	}
	encoded, err := proto.Marshal(answer)
	if err != nil {
		return nil, err
	}
	decoded := &metastorev1.QueryMetadataResponse{}
	if err := proto.Unmarshal(encoded, decoded); err != nil {
		return nil, err
	}
	var ids []string
	for _, block := range decoded.GetBlocks() {
		ids = append(ids, block.GetId())
	}
	return ids, nil
}

// tenantIn finds a tenant whose first shard lies in a group.
func tenantIn(m *clusterv1.Map, group uint64) string {
	for i := 0; ; i++ {
		tenant := fmt.Sprintf("tenant-%d", i)
		if keyspace, point := clusterv1.BlockPoint(tenant, 1); m.Lookup(keyspace, point).GetGroupId() == group {
			return tenant
		}
	}
}

// A hanging node delays the writes in flight by only a fraction of their timeout. It does not delay later writes to any group. The
// node gets calls again once it recovers.
func TestHungNodeCostsWritesLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 8, 1, 3)
		r := c.start(t, Options{})
		c.setBefore(hanging("n2"))
		var slow, written int
		for i := range 400 {
			start := time.Now()
			if err := addBlock(t.Context(), r, newBlock(fmt.Sprintf("tenant-%d", i), 1, i)); err != nil {
				t.Fatal(err)
			}
			took := time.Since(start)
			if took > 400*time.Millisecond {
				t.Errorf("a write took %v", took)
			}
			if took > 0 {
				slow++
			}
			written++
			time.Sleep(10 * time.Millisecond)
		}
		if slow == 0 || slow > 2 {
			t.Errorf("%d of %d writes waited for the hung node, want the first", slow, written)
		}
		c.setBefore(nil)
		time.Sleep(2 * time.Second)
		before := asked(c.calls("AddBlock"))["n2"]
		for i := range 50 {
			if err := addBlock(t.Context(), r, newBlock("acme", 1, i)); err != nil {
				t.Fatal(err)
			}
		}
		if got := asked(c.calls("AddBlock"))["n2"]; got == before {
			t.Error("the node goes on, but gets no calls")
		}
	})
}

// A lost or removed node no longer counts as suspect (unresponsive). Otherwise the alert on suspect nodes would fire forever.
func TestLostNodesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		c.watch("n1", "n3")
		r, registry := c.startMeasured(t, Options{})
		c.setBefore(hanging("n2"))
		for i := range 20 {
			if err := addBlock(t.Context(), r, newBlock("acme", 1, i)); err != nil {
				t.Fatal(err)
			}
		}
		want := func(state clusterv1.NodeState, suspects float64, probed bool) {
			t.Helper()
			c.change(t, func(m *clusterv1.RangeMap) {
				m.Nodes[1].State = state
				if state == clusterv1.NodeState_NODE_STATE_REMOVED {
					for _, g := range m.Groups {
						g.Replicas = slices.DeleteFunc(g.Replicas, func(r *clusterv1.Replica) bool { return r.NodeId == "n2" })
					}
				}
			})
			c.publish()
			time.Sleep(10 * time.Minute)
			before := asked(c.calls("Hello"))["n2"]
			time.Sleep(time.Minute)
			families, err := registry.Gather()
			at := slices.IndexFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == "skerry_router_suspect_nodes" })
			if got, probes := families[at].GetMetric()[0].GetGauge().GetValue(), asked(c.calls("Hello"))["n2"]-before; got != suspects || probes > 0 != probed {
				t.Errorf("%s: %v suspects, %d probes, %v", state, got, probes, err)
			}
		}
		want(clusterv1.NodeState_NODE_STATE_UP, 1, true)
		want(clusterv1.NodeState_NODE_STATE_LOST, 0, true)
		want(clusterv1.NodeState_NODE_STATE_REMOVED, 0, false)
	})
}

// If the leader hangs, writes find the new leader within their timeout.
func TestHungLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		lead := func(node int, term uint64) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.status = []*nodev1.GroupReplica{{GroupId: 2, Term: term, LeaderReplicaId: c.truth.Group(2).GetReplicas()[node-1].GetReplicaId()}}
		}
		lead(3, 1)
		for i := range 5 {
			if err := addBlock(t.Context(), r, newBlock("acme", 1, i)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		// For a second there is no leader, and followers still name the old one.
		start := time.Now()
		c.setBefore(func(e entry) error {
			if e.node == "n3" {
				<-e.ctx.Done()
				return e.ctx.Err()
			}
			if e.call == "AddBlock" && time.Since(start) < time.Second {
				return routeFault(codes.Unavailable, clusterv1.RouteError_REASON_NOT_READY)
			}
			return nil
		})
		time.AfterFunc(time.Second, func() { lead(1, 2) })
		if err := addBlock(t.Context(), r, newBlock("acme", 1, 10)); err != nil {
			t.Errorf("the write during the election: %v", err)
		}
		if took := time.Since(start); took > 1700*time.Millisecond {
			t.Errorf("took %v", took)
		}
		time.Sleep(250 * time.Millisecond)
		mark := len(c.calls("AddBlock"))
		for i := range 20 {
			if err := addBlock(t.Context(), r, newBlock("acme", 1, 20+i)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(250 * time.Millisecond)
		}
		if got := asked(c.calls("AddBlock")[mark:]); got["n1"] < 18 || got["n3"] != 0 {
			t.Errorf("asked %v after n1 took over", got)
		}
	})
}

// A group that takes half a second for each write is busy, not hanging. Once the router has measured that, it sends each write only once.
func TestBusyGroupGetsWritesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		c.setBefore(func(e entry) error {
			if e.call != "AddBlock" {
				return nil
			}
			return backoff.Wait(e.ctx, 500*time.Millisecond)
		})
		attempts := func(first int) int {
			before := len(c.calls("AddBlock"))
			for i := range 20 {
				if err := addBlock(t.Context(), r, newBlock("acme", 1, first+i)); err != nil {
					t.Fatal(err)
				}
			}
			return len(c.calls("AddBlock")) - before
		}
		if first, later := attempts(0), attempts(20); first == 20 || later != 20 {
			t.Errorf("20 writes took %d attempts, and the next 20 took %d: want repeats only at first", first, later)
		}
	})
}

// A burst of writes waits in the leader's queue for longer than an attempt's timeout, before the router has measured any slow write. The
// leader completes a write every 10 ms, so it does not hang. If it then stops, the writes that are left go to another replica.
func TestQueuedWritesAreResentOnlyAfterSilence(t *testing.T) {
	for _, completes := range []int{100, 60} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 1, 1, 3)
			c.status = []*nodev1.GroupReplica{{GroupId: 2, Term: 1, LeaderReplicaId: c.truth.Group(2).GetReplicas()[2].GetReplicaId()}}
			r := c.start(t, Options{})
			if err := addBlock(t.Context(), r, newBlock("acme", 1, 1000)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			var queued atomic.Int32
			c.setBefore(func(e entry) error {
				if e.call != "AddBlock" || e.node != "n3" {
					return nil
				}
				if place := int(queued.Add(1)); place <= completes {
					return backoff.Wait(e.ctx, time.Duration(place)*10*time.Millisecond)
				}
				<-e.ctx.Done()
				return e.ctx.Err()
			})
			began := time.Now()
			var writes sync.WaitGroup
			writes.Go(func() { // Calls that commit nothing do not count as progress.
				for range 9 {
					time.Sleep(100 * time.Millisecond) // in simulated time
					_ = r.fanout.Run(t.Context(), fanout.ProbeCall, time.Second, []fanout.Span{fanout.AllStreams()},
						func(context.Context, nodev1.NodeServiceClient, fanout.Part) (fanout.Take, error) { return nil, nil })
				}
			})
			for i := range 100 {
				writes.Go(func() {
					if err := addBlock(t.Context(), r, newBlock("acme", 1, i)); err != nil {
						t.Error(err)
					}
				})
			}
			writes.Wait()
			if resent, took := len(c.calls("AddBlock"))-101, time.Since(began); resent != 100-completes || took > time.Second {
				t.Errorf("the leader completes %d of 100 writes: %d were resent, and the last took %v", completes, resent, took)
			}
		})
	}
}

// A leader-only call goes straight to the leader that a follower names.
func TestLeaderHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 5)
		r := c.start(t, Options{})
		var leader atomic.Value
		leader.Store("n4")
		c.setBefore(func(e entry) error {
			if e.call != "AddBlock" || e.node == leader.Load() {
				return nil
			}
			return leaderFault(leader.Load().(string))
		})
		for i := range 100 {
			if i == 50 {
				leader.Store("n2")
			}
			if err := addBlock(t.Context(), r, newBlock("acme", 1, i)); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(c.calls("AddBlock")); n > 104 {
			t.Errorf("100 writes took %d calls, want a detour for each of two leaders", n)
		}
	})
}

func leaderFault(leader string) error {
	s, err := status.New(codes.Unavailable,
		"not the leader").WithDetails(&clusterv1.RouteError{Reason: clusterv1.RouteError_REASON_NOT_READY, LeaderNodeId: leader})
	if err != nil {
		return err
	}
	return s.Err()
}

// Replicas that name each other as leader do not cause a busy loop.
func TestHintLoopsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		next := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}
		c.setBefore(func(e entry) error {
			if e.call == "AddBlock" {
				return leaderFault(next[e.node])
			}
			return nil
		})
		start := time.Now()
		wantCode(t, addBlock(t.Context(), r, newBlock("acme", 1, 1)), codes.Unavailable)
		if took := time.Since(start); took != 1800*time.Millisecond {
			t.Errorf("gave up after %v", took)
		}
		if n := len(c.calls("AddBlock")); n < 5 || n > 25 {
			t.Errorf("%d attempts in 1.8 s, want a handful", n)
		}
	})
}

// A group without a quorum hangs on every node, but the router keeps using those nodes for other groups.
func TestHungGroupDoesNotShunItsNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 3)
		r := c.start(t, Options{})
		dead, alive := tenantIn(c.truth, 2), tenantIn(c.truth, 3)
		c.setBefore(func(e entry) error {
			if e.call == "AddBlock" && e.group == 2 {
				<-e.ctx.Done()
				return e.ctx.Err()
			}
			return nil
		})
		var all sync.WaitGroup
		for i := range 20 {
			all.Go(func() { wantCode(t, addBlock(t.Context(), r, newBlock(dead, 1, i)), codes.Unavailable) })
		}
		for i := range 180 {
			start := time.Now()
			if err := addBlock(t.Context(), r, newBlock(alive, 1, i)); err != nil || time.Since(start) != 0 {
				t.Fatalf("a write to another group took %v: %v", time.Since(start), err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		all.Wait()
		calls, byNode := 0, map[string]int{}
		for _, e := range c.calls("AddBlock") {
			if e.group == 2 {
				calls++
			} else {
				byNode[e.node]++
			}
		}
		if calls > 60 {
			t.Errorf("20 writes to the hung group became %d calls, want three each", calls)
		}
		for _, node := range []string{"n1", "n2", "n3"} {
			if byNode[node] < 20 {
				t.Errorf("%s got %d of 180 writes to the other group", node, byNode[node])
			}
		}
	})
}

// A read that is stuck on a slow replica is hedged, and only one response is used.
func TestHungNodeCostsReadsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 3)
		r := c.start(t, Options{})
		var want int
		for i := range 40 {
			c.add(newBlock("acme", uint32(i), i))
			want++
		}
		c.setBefore(hanging("n2"))
		slow := 0
		for range 100 {
			start := time.Now()
			ids, err := query(t.Context(), r, "acme")
			if err != nil || len(ids) != want {
				t.Fatalf("%d blocks, %v; want %d", len(ids), err, want)
			}
			if took := time.Since(start); took > 250*time.Millisecond {
				t.Errorf("a query took %v", took)
			} else if took > 0 {
				slow++
			}
			time.Sleep(10 * time.Millisecond)
		}
		if slow > 2 {
			t.Errorf("%d of 100 queries waited for the hung node", slow)
		}
	})
}

// If both replicas respond at the same moment, only one response is used.
func TestHedgedAnswersCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 2)
		r := c.start(t, Options{})
		c.add(newBlock("acme", 1, 1))
		var calls atomic.Int32
		c.setBefore(func(e entry) error {
			if e.call == "QueryBlocks" {
				// The hedged call starts later and sleeps less, so both calls end at the same moment, in either order.
				time.Sleep(time.Duration(2-calls.Add(1)) * 200 * time.Millisecond)
				time.Sleep(200 * time.Millisecond)
			}
			return nil
		})
		ids, err := query(t.Context(), r, "acme")
		if err != nil || len(ids) != 1 {
			t.Errorf("got %v, %v", ids, err)
		}
		if calls.Load() != 2 {
			t.Errorf("%d calls, want a hedge", calls.Load())
		}
		time.Sleep(time.Second) // the fake node ignores cancellation
	})
}

// If all calls are slow, only a few of them are hedged.
func TestHedgesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		c.setBefore(func(e entry) error {
			if e.call == "GetBlocks" {
				return backoff.Wait(e.ctx, time.Second)
			}
			return nil
		})
		var all sync.WaitGroup
		const reads = 1000
		for i := range reads {
			all.Go(func() {
				if err := readOf(t, r, i); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		all.Wait()
		if extra := len(c.calls("GetBlocks")) - reads; extra < 1 || extra > reads/20+20 {
			t.Errorf("%d reads became %d calls more", reads, extra)
		}
	})
}

// Writes that a stalled group does not respond to are timeouts. Only a group that reports no leader is unavailable.
func TestLateWritesAreNotBlamedOnTheQuorum(t *testing.T) {
	for want, before := range map[string]func(entry) error{
		reasons.Timeout:          hanging("n1", "n2", "n3"),
		reasons.GroupUnavailable: func(entry) error { return status.Error(codes.Unavailable, "connection refused") },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 1, 1, 3)
			r := c.start(t, Options{})
			c.setBefore(before)
			err := addBlock(t.Context(), r, newBlock("tenant", 1, 1))
			if got := reasons.Of(err).Name; got != want {
				t.Errorf("%v counts as %s, want %s", err, got, want)
			}
		})
	}
}
