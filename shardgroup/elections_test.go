package shardgroup_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

const electionRTT = 50 * time.Millisecond

// ports is a node's view of its peers' ports. The test decides what it sees.
type ports struct {
	config.TransportFactory
	hungUp  func(address string)
	refuses atomic.Bool
}

func (p *ports) Create(c config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return portsTransport{p.TransportFactory.Create(c, messages, chunks), p}
}

type portsTransport struct {
	raftio.ITransport
	ports *ports
}

func (t portsTransport) OnHangUp(hungUp func(address string)) { t.ports.hungUp = hungUp }
func (t portsTransport) Refuses(context.Context, string) bool { return t.ports.refuses.Load() }

// electorate is a cluster whose directory has a voter on each node. The nodes start together, so their ticks are in step.
type electorate struct {
	*cluster
	names     []string
	ports     map[string]*ports
	addresses map[string]string
}

func newElectorate(cl *cluster, voters int, oneWay time.Duration) *electorate {
	e := &electorate{cl, []string{"a", "b", "c", "d", "e"}[:voters], map[string]*ports{}, map[string]string{}}
	cl.change = func(o *shardgroup.Options) {
		peerless(o)
		e.ports[o.APIAddress] = &ports{TransportFactory: delayed{o.Transport, oneWay}}
		e.addresses[o.APIAddress] = o.RaftAddress
		o.RTT = electionRTT
		o.Transport = e.ports[o.APIAddress]
	}
	cl.found(e.names...)
	return e
}

// leader waits for a leader of the directory whose epoch is above the given one.
func (e *electorate) leader(after uint64) (leader string, epoch uint64) {
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(time.Millisecond) {
		for _, name := range e.names {
			if epoch = e.node(name).LeaderEpoch(clusterv1.DirectoryGroup); epoch > after {
				return name, epoch
			}
		}
	}
	e.t.Fatal("no leader was elected")
	return "", 0
}

// hangUp ends the connections of a node to some others, which find its port closed for the given time.
func (e *electorate) hangUp(name string, closed time.Duration, others ...string) (wait func()) {
	var all sync.WaitGroup
	for _, other := range others {
		p := e.ports[other]
		p.refuses.Store(closed > 0)
		all.Go(func() { p.hungUp(e.addresses[name]) })
		all.Go(func() {
			time.Sleep(closed)
			p.refuses.Store(false)
		})
	}
	return all.Wait
}

func (e *electorate) without(name string) []string {
	return slices.DeleteFunc(slices.Clone(e.names), func(other string) bool { return other == name })
}

// This tests the invariant crossed-campaigns-do-not-split, and that a crashed leader is replaced before any timeout.
func TestElectionsAreShort(t *testing.T) {
	const timeout = raft.ElectionRTT * electionRTT
	for _, test := range []struct {
		voters  int
		oneWay  time.Duration
		crashes bool
		most    time.Duration
	}{
		{3, 5 * time.Millisecond, false, 2 * timeout},
		{3, 20 * time.Millisecond, false, 5 * timeout / 2},
		{5, 5 * time.Millisecond, false, 5 * timeout / 2},
		{3, time.Millisecond, true, 2 * timeout / 3},
		{3, 20 * time.Millisecond, true, timeout},
		{5, time.Millisecond, true, timeout},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			simulated(t, func(t *testing.T, cl *cluster) {
				e := newElectorate(cl, test.voters, test.oneWay)
				var took []time.Duration
				_, epoch := e.leader(0)
				for range 20 {
					time.Sleep(2 * time.Second)
					lost, before := e.leader(epoch - 1)
					heal := cl.network.Block(func(from, to string) bool { return from == lost || to == lost })
					began, closed := time.Now(), func() {}
					if test.crashes {
						closed = e.hangUp(lost, timeout, e.without(lost)...)
					}
					_, epoch = e.leader(before)
					took = append(took, time.Since(began))
					closed()
					heal()
				}
				slices.Sort(took)
				t.Log(took)
				if took[len(took)-1] > test.most {
					t.Errorf("want at most %s", test.most)
				}
			})
		})
	}
}

// This tests the invariant healthy-leaders-stay.
func TestHealthyLeaderStays(t *testing.T) {
	for _, voters := range []int{3, 5} {
		simulated(t, func(t *testing.T, cl *cluster) {
			e := newElectorate(cl, voters, 5*time.Millisecond)
			time.Sleep(2 * time.Second)
			leader, epoch := e.leader(0)
			others := e.without(leader)
			for name, trouble := range map[string]func(){
				"connections are reset":        e.troubled(func() func() { return e.hangUp(leader, 0, others...) }),
				"a proxy restarts quickly":     e.troubled(func() func() { return e.hangUp(leader, electionRTT*3/4, others...) }),
				"one follower finds it closed": e.troubled(func() func() { return e.hangUp(leader, time.Second, others[0]) }),
				"a one-way partition": e.troubled(func() func() {
					defer cl.network.Block(func(from, to string) bool { return from == leader && to == others[0] })()
					defer time.Sleep(3 * time.Second)
					return e.hangUp(leader, time.Second, others[0])
				}),
			} {
				trouble()
				if now, nowEpoch := e.leader(0); now != leader || nowEpoch != epoch {
					t.Fatalf("%d voters, %s: the leader has changed", voters, name)
				}
			}
			wait.For(t, "all nodes", func() bool { return e.node(others[0]).Ready() == nil })
		})
	}
}

// troubled returns a function that causes some trouble ten times, at different moments between two heartbeats.
func (e *electorate) troubled(cause func() (wait func())) func() {
	return func() {
		for range 10 {
			cause()()
			time.Sleep(time.Second + 23*time.Millisecond)
		}
	}
}
