package shardgroup_test

import (
	"context"
	"sync"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// Segments are added and compacted, and the resulting blocks are transferred to their tenants' groups and compacted further.
// Meanwhile leaders change and a node restarts. Each query must find all data exactly once.
func TestTransfersBetweenGroups(t *testing.T) {
	for name, groups := range map[string]int{"one group for all": 1, "groups apart": 4} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, cl *cluster) {
				cl.foundByOptions(3, groups, compactsQuickly)
				clients := cl.clients()
				m := rangeMapSoon(t, cl.node("a"))
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				var others sync.WaitGroup
				for range 2 {
					others.Go(func() { clients.worker(ctx) })
				}
				for _, tenant := range clientTenants[:2] {
					others.Go(func() {
						for ctx.Err() == nil {
							clients.check(ctx, tenant)
							pace(ctx, 5*time.Millisecond)
						}
					})
				}
				for serial := range 60 {
					clients.add(serial)
					switch serial {
					case 20, 35:
						for group := range groups {
							cl.moveLeader(uint64(dataGroup + group))
						}
					case 45:
						victim, _ := cl.leader(dataGroup)
						cl.stop(victim)
						cl.start(victim, nil)
					}
				}
				clients.settled(m)
				stop()
				others.Wait()
				for _, tenant := range clientTenants {
					wait.For(t, "a query", func() bool { return clients.check(t.Context(), tenant) })
				}
				if clients.reads < 10 {
					t.Errorf("%d queries were answered", clients.reads)
				}
			})
		})
	}
}

// At each step of a transfer, the leader of the sending or the receiving group is restarted. In the end nothing may be lost,
// duplicated or still in flight.
func TestTransfersSurviveCrashes(t *testing.T) {
	stream := func(m *clusterv1.Map) uint64 {
		return m.Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1)).GetGroupId()
	}
	for name, victim := range map[string]func(*clusterv1.Map) uint64{
		"source": stream,
		"destination": func(m *clusterv1.Map) uint64 {
			for _, r := range m.Ranges(clusterv1.Keyspace_KEYSPACE_TENANT) {
				if r.GetGroupId() != stream(m) {
					return r.GetGroupId()
				}
			}
			t.Fatal("there is one group")
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			testCrashes(t, victim)
		})
	}
}

// testCrashes restarts the node that leads a group at each step of a transfer.
func testCrashes(t *testing.T, victim func(*clusterv1.Map) uint64) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(3, 2, compactsQuickly)
		clients := cl.clients()
		m := rangeMapSoon(t, cl.node("a"))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var others sync.WaitGroup
		others.Go(func() { clients.worker(ctx) })
		others.Go(func() {
			for ctx.Err() == nil {
				clients.check(ctx, clientTenants[0])
				pace(ctx, 5*time.Millisecond)
			}
		})
		serial := 0
		for _, step := range []string{"completed", "before send", "accepted", "answered", "before ack", "acked"} {
			cl.crashAt(step, victim(m), func() {
				clients.add(serial)
				serial++
			})
		}
		clients.settled(m)
		stop()
		others.Wait()
		for _, tenant := range clientTenants {
			wait.For(t, "a query", func() bool { return clients.check(t.Context(), tenant) })
		}
	})
}
