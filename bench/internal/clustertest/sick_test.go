package clustertest

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// balancer forwards new connections to its ready nodes in turn. Like a service of Kubernetes, it never ends a connection.
type balancer struct {
	address string
	// latest is the node that got the last connection.
	latest atomic.Pointer[Node]
}

func startBalancer(t *testing.T, nodes []*Node) *balancer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	b := &balancer{address: listener.Addr().String()}
	probes := http.Client{Timeout: stretched(2 * time.Second)}
	ready := func(n *Node) bool {
		response, err := probes.Get(n.Process.ReadyURL)
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	go func() {
		for turn := 0; ; turn++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			for skipped := 0; skipped < len(nodes) && !ready(nodes[turn%len(nodes)]); skipped++ {
				turn++
			}
			b.latest.Store(nodes[turn%len(nodes)])
			go forward(client, nodes[turn%len(nodes)].Public())
		}
	}()
	return b
}

func forward(client net.Conn, address string) {
	defer client.Close()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(server, client)
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}

// leaders returns the node id of each group's leader.
func leaders(state *nodev1.ClusterStateResponse) map[uint64]string {
	found, terms := map[uint64]string{}, map[uint64]uint64{}
	for _, node := range state.GetNodes() {
		for _, r := range node.GetReport().GetReplicas() {
			if r.GetLeaderReplicaId() == r.GetReplicaId() && r.GetTerm() > terms[r.GetGroupId()] {
				found[r.GetGroupId()] = node.GetNodeId()
				terms[r.GetGroupId()] = r.GetTerm()
			}
		}
	}
	return found
}

// While one node is sick, a client that keeps one connection behind a balancer recovers, and groups that are led elsewhere take every add.
func TestSickNode(t *testing.T) {
	for _, test := range []struct {
		name string
		// strike makes the node sick. If leaves is set, the client must go to another node.
		strike  func(*testing.T, *Cluster, *Node)
		leaves  bool
		finding string
	}{
		{name: "cut off", leaves: true, strike: func(_ *testing.T, c *Cluster, n *Node) {
			c.Network.Partition([]string{n.Name}, []string{c.Nodes[1].Name, c.Nodes[2].Name, RouterHost})
		}},
		{name: "starved of CPU", leaves: true, finding: "cpu-starved", strike: func(t *testing.T, _ *Cluster, n *Node) {
			t.Cleanup(n.Starve(1500 * time.Millisecond))
		}},
		{name: "blocked log", strike: func(t *testing.T, c *Cluster, n *Node) {
			remove, err := n.BlockLog()
			must(t, err)
			soon(t, "the node with the blocked log is ready", func() bool { return awaitsReady(t, n) })
			t.Cleanup(func() { must(t, n.Stop(), remove()) })
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, ClusterOptions{Groups: 3, RTT: 50 * time.Millisecond})
			sick := c.Nodes[0]
			b := startBalancer(t, c.Nodes)
			client := newPyroscope(t, c, b.address)
			must(t, client.add(t.Context(), letter(0, time.Now())))
			if b.latest.Load() != sick {
				t.Fatalf("the client is connected to %s", b.latest.Load().Name)
			}
			defer addElsewhere(t, c, sick)()

			test.strike(t, c, sick)
			added := 0
			soon(t, "the client recovers", func() bool {
				added++
				block := letter(added, time.Now())
				ctx, cancel := context.WithTimeout(t.Context(), stretched(2*addTimeout))
				defer cancel()
				if client.add(ctx, block) != nil {
					return false
				}
				found, _ := client.get(ctx, "", block.GetShard(), []string{block.GetId()})
				return len(found) == 1 && !(test.leaves && b.latest.Load() == sick)
			})
			if test.finding == "" {
				return
			}
			soon(t, "doctor reports "+test.finding, func() bool {
				state, _ := c.State(t.Context())
				return slices.ContainsFunc(state.GetFindings(), func(f *nodev1.Finding) bool { return f.GetCode() == test.finding })
			})
		})
	}
}

func awaitsReady(t *testing.T, n *Node) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	return n.Process.AwaitReady(ctx) == nil
}

// addElsewhere keeps adding blocks through a healthy node to the groups that healthy nodes lead. No add may fail until stop is called.
func addElsewhere(t *testing.T, c *Cluster, sick *Node) (stop func()) {
	id, err := c.ID(t.Context(), sick)
	must(t, err)
	// The healthy nodes must keep their groups, so that the test knows which are led elsewhere.
	must(t, operate(t, c, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{
		ChangeSettings: &raftlogv1.ChangeSettings{Settings: &clusterv1.Settings{LeaderBalanceOff: true}},
	}}))
	var led []place
	soon(t, "a healthy node leads a group", func() bool {
		state, err := c.State(t.Context())
		must(t, err)
		led = slices.DeleteFunc(places(t, c), func(p place) bool { return leaders(state)[p.group] == id || leaders(state)[p.group] == "" })
		if len(led) == 0 {
			_ = operate(t, c, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TransferLeader{
				TransferLeader: &nodev1.TransferLeaderAction{GroupId: places(t, c)[0].group},
			}})
		}
		return len(led) > 0
	})
	ctx, cancel := context.WithCancel(t.Context())
	client := newPyroscope(t, c, c.Nodes[1].Public())
	var adding sync.WaitGroup
	adding.Go(func() {
		for i := 1; retry.Pause(ctx, 100*time.Millisecond); i++ {
			p, block := led[i%len(led)], letter(1_000_000+i, time.Now())
			block.StringTable[2] = p.tenant
			block.Tenant, block.Shard, block.CompactionLevel = 2, p.shard, 3
			if err := client.add(ctx, block); err != nil && ctx.Err() == nil {
				t.Errorf("group %d is led by a healthy node, but stalls: %v", p.group, err)
			}
		}
	})
	return func() {
		cancel()
		adding.Wait()
	}
}

func operate(t *testing.T, c *Cluster, request *nodev1.OperateRequest) error {
	_, err := c.Operate(t.Context(), request)
	return err
}
