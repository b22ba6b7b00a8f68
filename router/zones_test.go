package router

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
)

// zoned is a cluster whose nodes n1 to n3 are in the zones z1 to z3. They apply an entry each millisecond.
type zoned struct {
	*fakeCluster
	router *Router
	// lag is how far n2 is behind. The cluster's lock guards it.
	lag time.Duration
}

func newZoned(t *testing.T, zone string) *zoned { return newZonedOf(t, zone, 3) }

// newZonedOf is like newZoned, with extra nodes that have no replicas.
func newZonedOf(t *testing.T, zone string, nodes int) *zoned {
	c := &zoned{fakeCluster: newFakeCluster(t, 1, 1, 3)}
	for i := 4; i <= nodes; i++ {
		c.truth.Proto().Nodes = append(c.truth.Proto().Nodes, &clusterv1.Node{NodeId: fmt.Sprintf("n%d", i), ApiAddress: fmt.Sprintf("n%d:1", i)})
	}
	for _, node := range c.truth.Proto().GetNodes() {
		node.Zone = strings.Replace(node.GetNodeId(), "n", "z", 1)
	}
	c.statusOf = func(node string) []*nodev1.GroupReplica {
		at := time.Now()
		if node == "n2" {
			at = at.Add(-c.lag)
		}
		return []*nodev1.GroupReplica{{GroupId: 2, LeaderReplicaId: 203, AppliedIndex: uint64(at.UnixMilli())}}
	}
	c.add(newBlock("", 0, 1))
	c.router = c.start(t, Options{Zone: zone})
	return c
}

// The method read makes 300 reads in three seconds, and returns how many of them went to node n2.
func (c *zoned) read(t *testing.T) int {
	t.Helper()
	before := len(c.calls("GetBlocks"))
	for range 300 {
		if err := readOf(t, c.router, 1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond) // in synctest's fake time
	}
	return asked(c.calls("GetBlocks")[before:])["n2"]
}

func TestReadsStayInTheirZone(t *testing.T) {
	for zone, want := range map[string]int{"z2": 1, "": 3, "without nodes": 3} {
		synctest.Test(t, func(t *testing.T) {
			c, registry := newZoned(t, zone), prometheus.NewRegistry()
			near := c.read(t)
			registry.MustRegister(c.router.fanout.Collectors()...)
			families, err := registry.Gather()
			bytes := map[string]int{}
			for _, family := range families {
				for _, m := range family.GetMetric() {
					if family.GetName() == "skerry_router_answer_bytes_total" {
						bytes[m.GetLabel()[0].GetValue()] = int(m.GetCounter().GetValue())
					}
				}
			}
			answer := &nodev1.GetBlocksResponse{Blocks: [][]byte{encode(newBlock("", 0, 1))}}
			if err != nil || len(bytes) != want || near == 0 || bytes["z2"] != near*answer.SizeVT() {
				t.Errorf("a router in zone %q read %d times in z2, and counts %v: %v", zone, near, bytes, err)
			}
		})
	}
}

// Whatever the cluster size, a router asks about the same number of nodes per second for their applied log indexes.
func TestProgressIsAskedLessOftenInLargeClusters(t *testing.T) {
	calls := map[int]int{}
	for _, nodes := range []int{3, 9} {
		synctest.Test(t, func(t *testing.T) {
			c := newZonedOf(t, "z2", nodes)
			for range 3 {
				c.read(t)
			}
			calls[nodes] = len(c.calls("GroupStatus"))
		})
	}
	// Only the three nodes that have a replica of the group are polled.
	if calls[3] < 24 || calls[9] == 0 || calls[9] > calls[3]/2 {
		t.Errorf("calls in nine seconds, by the nodes of the cluster: %v", calls)
	}
}

func TestReadsLeaveAReplicaThatIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newZoned(t, "z2")
		for _, step := range []struct {
			lag  time.Duration
			want int
		}{{100 * time.Millisecond, 300}, {5 * time.Second, 0}, {0, 300}} {
			c.mu.Lock()
			c.lag = step.lag
			c.mu.Unlock()
			c.read(t) // lets the router notice the change
			if got := c.read(t); got != step.want {
				t.Errorf("%s behind, it got %d reads, want %d", step.lag, got, step.want)
			}
		}
	})
}

func TestReadsLeaveAReplicaThatIsBusyOrDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newZoned(t, "z2")
		c.setBefore(func(e entry) error { return backoff.Wait(e.ctx, 20*time.Millisecond) })
		c.read(t)
		// keepBusy starts a read every 0.4 ms, so that 50 are in flight.
		keepBusy := func(reads int) map[string]int {
			var all sync.WaitGroup
			before := len(c.calls("GetBlocks"))
			for range reads {
				all.Go(func() {
					if err := readOf(t, c.router, 1); err != nil {
						t.Error(err)
					}
				})
				time.Sleep(400 * time.Microsecond) // in simulated time
			}
			all.Wait()
			return asked(c.calls("GetBlocks")[before+reads-50:])
		}
		if got := keepBusy(50); got["n2"] != 50 {
			t.Errorf("a burst of 50 reads went to %v, want all to n2", got)
		}
		if got := keepBusy(1000); got["n2"] < 26 || got["n2"] > 29 || got["n1"] < 10 {
			t.Errorf("under a lasting load, 50 reads at a time went to %v, want about 16 more to n2", got)
		}
		c.setBefore(func(e entry) error {
			if e.node == "n2" {
				return status.Error(codes.Unavailable, "connection refused")
			}
			return nil
		})
		if got := c.read(t); got != 1 {
			t.Errorf("the node that is down was asked %d times", got)
		}
	})
}
