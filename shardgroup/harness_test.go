package shardgroup_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// trio has the names of the nodes in most clusters.
var trio = []string{"a", "b", "c"}

// cluster is a set of real nodes that a test starts and stops. A node's name is that of its data directory, and by default also its API
// address. Raft's messages and the calls of clients cross an in-memory network. Nodes call each other's API directly.
type cluster struct {
	t       testing.TB
	dir     string
	network *simnet.Network
	// change adjusts the options of a node, unless the test passes its own function when it opens the node. It may be nil.
	change func(*shardgroup.Options)
	// addresses counts the addresses that were handed out.
	addresses atomic.Int64

	// watch, if set, is called at each step of a transfer or a move.
	watch atomic.Pointer[func(step string)]
	// rows counts the rows that were moved. away is a group for which all move steps fail, or 0.
	rows, away atomic.Uint64

	mu sync.Mutex
	// nodes has the running nodes, and metrics their registries, by API address.
	nodes   map[string]*shardgroup.Node
	metrics map[string]*prometheus.Registry
	// hidden marks the nodes whose API the other nodes cannot reach.
	hidden map[string]bool
}

// simulated runs a test in simulated time, with a cluster that has no nodes yet. The clock advances only while all goroutines wait, so a
// busy machine causes no election and no timeout. In return, every loop must wait somewhere, or else the clock stands still.
func simulated(t *testing.T, test func(*testing.T, *cluster)) {
	t.Helper()
	slowtest.Skip(t)
	alwaysSimulated(t, test)
}

// alwaysSimulated is like simulated, but also runs with -short.
func alwaysSimulated(t *testing.T, test func(*testing.T, *cluster)) {
	t.Helper()
	simnet.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(blockTime.Add(24 * time.Hour)))
		t.Cleanup(func() { time.Sleep(time.Minute) }) // The clock stops with the test, so traffic in flight must arrive before that.
		test(t, newCluster(t))
	})
}

func newCluster(t testing.TB) *cluster {
	cl := &cluster{
		t: t, dir: t.TempDir(), network: simnet.New(),
		nodes: map[string]*shardgroup.Node{}, metrics: map[string]*prometheus.Registry{}, hidden: map[string]bool{},
	}
	t.Cleanup(func() {
		for name := range cl.nodes {
			cl.stop(name)
		}
	})
	return cl
}

// newAddress returns an address of the network that was never used.
func (cl *cluster) newAddress() string { return fmt.Sprint("127.0.0.1:", cl.addresses.Add(1)) }

// options returns the options for a start of a node. By default, the Raft address changes with each start.
func (cl *cluster) options(name string, change func(*shardgroup.Options)) shardgroup.Options {
	options := shardgroup.Options{
		DataDir: filepath.Join(cl.dir, name), RaftAddress: cl.newAddress(), APIAddress: name, Groups: 2,
		RTT: 20 * time.Millisecond, HeartbeatInterval: 100 * time.Millisecond, Disk: disk.Options{Interval: time.Minute},
		CacheBytes: 4 << 20, MemTableBytes: 1 << 20,
		Join: []string{"a", "b", "c", "d"}, Peers: cl.peer, Transport: cl.network.Host(name).Raft(),
	}
	options.OnTransfer(cl.passed)
	options.OnMove(cl.steps)
	if change == nil {
		change = cl.change
	}
	if change != nil {
		change(&options)
	}
	return options
}

// peerless leaves a node only Raft to reach the others. The controller then gets no heartbeats, and leaves leaders where they are.
func peerless(o *shardgroup.Options) { o.Peers, o.Join = nil, nil }

// overLoopback returns an option for peerless nodes in real time, with the default timing and dragonboat's own transport.
func overLoopback(t testing.TB) func(*shardgroup.Options) {
	return func(o *shardgroup.Options) {
		peerless(o)
		o.Transport, o.RaftAddress, o.RTT = nil, freeAddress(t), 0
	}
}

// open starts a node, and does not wait until it is ready.
func (cl *cluster) open(name string, change func(*shardgroup.Options)) (*shardgroup.Node, error) {
	options, registry := cl.options(name, change), prometheus.NewRegistry()
	level := zap.InfoLevel
	if _, benchmark := cl.t.(*testing.B); benchmark {
		level = zap.WarnLevel // A benchmark prints its log even if it passes.
	}
	node, err := shardgroup.OpenObserved(cl.t.Context(), options, zaptest.NewLogger(cl.t, zaptest.Level(level)).Named(name), registry)
	if err != nil {
		return nil, err
	}
	cl.mu.Lock()
	defer cl.mu.Unlock()
	cl.nodes[options.APIAddress], cl.metrics[options.APIAddress] = node, registry
	return node, nil
}

// mustOpen is like open, but expects that the node accepts its data directory.
func (cl *cluster) mustOpen(name string, change func(*shardgroup.Options)) *shardgroup.Node {
	cl.t.Helper()
	node, err := cl.open(name, change)
	if err != nil {
		cl.t.Fatalf("%s: %v", name, err)
	}
	return node
}

// start starts a node, and waits until it is ready.
func (cl *cluster) start(name string, change func(*shardgroup.Options)) *shardgroup.Node {
	cl.t.Helper()
	node := cl.mustOpen(name, change)
	cl.ready(node)
	return node
}

func (cl *cluster) ready(nodes ...*shardgroup.Node) {
	cl.t.Helper()
	ctx, cancel := context.WithTimeout(cl.t.Context(), time.Minute)
	defer cancel()
	for _, node := range nodes {
		if err := node.WaitReady(ctx); err != nil {
			cl.t.Fatalf("node %s: %v", node.ID(), err)
		}
	}
}

func (cl *cluster) stop(name string) {
	cl.mu.Lock()
	node := cl.nodes[name]
	delete(cl.nodes, name)
	cl.mu.Unlock()
	if node != nil {
		if err := node.Close(); err != nil {
			cl.t.Errorf("%s: %v", name, err)
		}
	}
}

func (cl *cluster) node(name string) *shardgroup.Node {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	return cl.nodes[name]
}

// peer implements shardgroup.Options.Peers.
func (cl *cluster) peer(address string) (nodev1.NodeServiceClient, error) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if node := cl.nodes[address]; node != nil && !cl.hidden[address] {
		return router.Direct(node.Service()), nil
	}
	return nil, status.Errorf(codes.Unavailable, "%s: connection refused", address)
}

func (cl *cluster) hide(name string, hidden bool) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	cl.hidden[name] = hidden
}

// copy copies the data directory of a node that is down.
func (cl *cluster) copy(from, to string) {
	cl.t.Helper()
	if err := os.CopyFS(filepath.Join(cl.dir, to), os.DirFS(filepath.Join(cl.dir, from))); err != nil {
		cl.t.Fatal(err)
	}
}

func (cl *cluster) hello(node *shardgroup.Node) *nodev1.HelloResponse {
	cl.t.Helper()
	answer, err := node.Service().Hello(cl.t.Context(), &nodev1.HelloRequest{})
	if err != nil {
		cl.t.Fatal(err)
	}
	return answer
}

// running returns the running nodes in the order of their API addresses.
func (cl *cluster) running() (nodes []*shardgroup.Node) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	for _, address := range slices.Sorted(maps.Keys(cl.nodes)) {
		nodes = append(nodes, cl.nodes[address])
	}
	return nodes
}

// founding returns the first map of a new cluster.
func (cl *cluster) founding(groups int, nodes ...*clusterv1.Node) *clusterv1.RangeMap {
	cl.t.Helper()
	layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: groups, CreatedAt: time.Now().UnixNano(), Nodes: nodes}
	m, err := shardgroup.NewFounding(layout)
	if err != nil {
		cl.t.Fatal(err)
	}
	return m
}

// found starts waiting nodes and makes a cluster with two data groups of them, as "skerry init" does.
func (cl *cluster) found(names ...string) *clusterv1.RangeMap {
	cl.t.Helper()
	var records []*clusterv1.Node
	for _, name := range names {
		records = append(records, cl.hello(cl.mustOpen(name, nil)).GetNode())
	}
	return cl.foundWith(cl.founding(2, records...))
}

// foundWith makes a cluster of the running nodes, and returns the given map.
func (cl *cluster) foundWith(m *clusterv1.RangeMap) *clusterv1.RangeMap {
	cl.t.Helper()
	for _, node := range cl.running() {
		if err := foundNode(cl.t, node, m); err != nil {
			cl.t.Fatal(err)
		}
	}
	cl.ready(cl.running()...)
	return m
}

func foundNode(t testing.TB, node *shardgroup.Node, m *clusterv1.RangeMap) error {
	_, err := node.Service().Found(t.Context(), &nodev1.FoundRequest{Map: m, NodeId: node.ID()})
	return err
}

// inFirstFormat returns the first map of a cluster in data format 1, for one waiting node.
func (cl *cluster) inFirstFormat(node *shardgroup.Node, groups int) *clusterv1.RangeMap {
	cl.t.Helper()
	record := proto.CloneOf(cl.hello(node).GetNode())
	record.MaxFormat = clusterv1.FirstFormat
	return cl.founding(groups, record)
}

// foundByOptions makes a cluster of up to three nodes by Options.Founding. The nodes keep their options and addresses over restarts.
func (cl *cluster) foundByOptions(nodes, groups int, changes ...func(*shardgroup.Options)) {
	cl.t.Helper()
	var records []*clusterv1.Node
	kept := map[string]shardgroup.Options{}
	for _, name := range trio[:nodes] {
		kept[name] = cl.options(name, func(o *shardgroup.Options) {
			o.Groups, o.Join, o.RTT, o.HeartbeatInterval = groups, nil, 10*time.Millisecond, time.Second
			for _, change := range changes {
				change(o)
			}
		})
		records = append(records, &clusterv1.Node{
			NodeId: uuid.New().String(), RaftAddress: kept[name].RaftAddress,
			State: clusterv1.NodeState_NODE_STATE_UP, MaxFormat: clusterv1.MaxFormat,
		})
	}
	cl.change = func(o *shardgroup.Options) { *o = kept[o.APIAddress] }
	m := cl.founding(groups, records...)
	for i, record := range records {
		cl.mustOpen(trio[i], func(o *shardgroup.Options) {
			cl.change(o)
			o.Founding, o.NodeID = m, record.GetNodeId()
		})
	}
	cl.ready(cl.running()...)
}

// leader waits until one of the trio leads a group. It returns that node and the next one.
func (cl *cluster) leader(group uint64) (leader, follower string) {
	cl.t.Helper()
	wait.For(cl.t, "a leader", func() bool {
		var newest uint64
		for _, name := range trio {
			if node := cl.node(name); node != nil && node.LeaderEpoch(group) > newest {
				leader, newest = name, node.LeaderEpoch(group)
			}
		}
		return leader != ""
	})
	return leader, nextInTrio(leader)
}

func nextInTrio(name string) string { return trio[(slices.Index(trio, name)+1)%len(trio)] }

// handOver asks one node to pass its leadership of a group to another. Raft may drop the request silently.
func (cl *cluster) handOver(group uint64, from, to string) error {
	return cl.node(from).TransferLeadership(group, cl.node(to).Describe(group).GetReplicaId())
}

// moveLeader makes another node the leader of a group.
func (cl *cluster) moveLeader(group uint64) {
	cl.t.Helper()
	leader, follower := cl.leader(group)
	wait.For(cl.t, "another leader", func() bool {
		_ = cl.handOver(group, leader, follower) // A request fails while an earlier one is in progress.
		return cl.node(follower).LeaderEpoch(group) > 0
	})
}

// connect serves on the network until the test ends, and returns a connection from the host "client".
func (cl *cluster) connect(server *grpc.Server) *grpc.ClientConn {
	cl.t.Helper()
	address := cl.newAddress()
	listener := cl.network.Host(address).Listen(address)
	go func() { _ = server.Serve(listener) }() // Serve ends with the server.
	cl.t.Cleanup(server.Stop)
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithContextDialer(cl.network.Host("client").Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		cl.t.Fatal(err)
	}
	cl.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// steps is called for each step of a move, on the node that proposes it.
func (cl *cluster) steps(group uint64, step *raftlogv1.MoveStep) error {
	if cl.away.Load() == group {
		return fmt.Errorf("%w: group %d has no quorum", fault.ErrNotReady, group)
	}
	cl.rows.Add(uint64(len(step.GetRows())))
	cl.passed(step.GetStep().String())
	return nil
}

// passed is called at each step of a transfer, on any node.
func (cl *cluster) passed(step string) {
	if watch := cl.watch.Load(); watch != nil {
		(*watch)(step)
	}
}

// crashAt restarts the leader of a group when a transfer or a move reaches the given step.
func (cl *cluster) crashAt(step string, victim uint64, more func()) {
	cl.t.Helper()
	reached, gone := make(chan struct{}), make(chan struct{})
	var once sync.Once
	watch := func(at string) {
		if at == step {
			once.Do(func() { close(reached) })
			<-gone
		}
	}
	cl.watch.Store(&watch)
	defer cl.watch.Store(nil)
	more()
	wait.For(cl.t, "the step "+step, func() bool {
		select {
		case <-reached:
			return true
		case <-time.After(20 * time.Millisecond):
			more()
			return false
		}
	})
	leader, _ := cl.leader(victim)
	// Treat the node as dead from here on, although the other nodes still see what it does while it closes.
	var closing sync.WaitGroup
	closing.Go(func() { cl.stop(leader) })
	close(gone)
	closing.Wait()
	cl.start(leader, nil)
}
