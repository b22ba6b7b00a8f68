package membership

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// fakePeer responds with the functions that a test sets. A call whose function is nil hangs.
type fakePeer struct {
	nodev1.NodeServiceClient
	heartbeat  func() error
	join       func() (*nodev1.JoinResponse, error)
	membership func() (*nodev1.Membership, error)
	rangeMap   func() *clusterv1.RangeMap
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

func (p *fakePeer) Hello(ctx context.Context, _ *nodev1.HelloRequest, _ ...grpc.CallOption) (*nodev1.HelloResponse, error) {
	return nil, hang(ctx)
}

func (p *fakePeer) Heartbeat(ctx context.Context, _ *nodev1.HeartbeatRequest, _ ...grpc.CallOption) (*nodev1.HeartbeatResponse, error) {
	if p.heartbeat == nil {
		return nil, hang(ctx)
	}
	return &nodev1.HeartbeatResponse{}, p.heartbeat()
}

func (p *fakePeer) Join(ctx context.Context, _ *nodev1.JoinRequest, _ ...grpc.CallOption) (*nodev1.JoinResponse, error) {
	if p.join == nil {
		return nil, hang(ctx)
	}
	return p.join()
}

func (p *fakePeer) GroupMembership(ctx context.Context, _ *nodev1.GroupMembershipRequest, _ ...grpc.CallOption) (*nodev1.GroupMembershipResponse, error) {
	if p.membership == nil {
		return nil, hang(ctx)
	}
	m, err := p.membership()
	return &nodev1.GroupMembershipResponse{Membership: m}, err
}

func (p *fakePeer) RangeMap(ctx context.Context, _ *nodev1.RangeMapRequest, _ ...grpc.CallOption) (*nodev1.RangeMapResponse, error) {
	if p.rangeMap == nil {
		return nil, hang(ctx)
	}
	return &nodev1.RangeMapResponse{Map: p.rangeMap()}, nil
}

// nodeAmong returns node "self" of cluster "c". The node has no replicas, and each peer has a replica of every group.
func nodeAmong(t *testing.T, life context.Context, peers map[string]*fakePeer) *Member {
	t.Helper()
	n := nodeWith(t, life, func(address string) (nodev1.NodeServiceClient, error) {
		if peer := peers[address]; peer != nil {
			return peer, nil
		}
		return nil, fmt.Errorf("no node at %s", address)
	})
	m := mapOf("c", 1, peers)
	if err := n.cluster.Maps.Offer(m); err != nil {
		t.Fatal(err)
	}
	n.cluster.Book.Learn(m.GetNodes()...)
	return n
}

// nodeWith returns node "self" of cluster "c", without replicas and without a map.
func nodeWith(t *testing.T, life context.Context, peers func(address string) (nodev1.NodeServiceClient, error)) *Member {
	t.Helper()
	host := raft.NewHost(life, raft.Options{NodeID: "self", Metrics: raft.NewMetrics()}, zap.NewNop())
	c := cluster.New(cluster.Options{
		DataDir: t.TempDir(), Record: &clusterv1.Node{NodeId: "self", RaftAddress: "r-self", ApiAddress: "self"}, SetAddress: host.SetAddress,
		Peers: peers,
	}, cluster.Identity{NodeID: "self", ClusterID: "c"}, zap.NewNop())
	return New(life, Options{
		APIAddress: "self", Clock: clock.New(time.Now, nil, func() bool { return false }), Node: quietNode{t},
		MapVersion: prometheus.NewGauge(prometheus.GaugeOpts{Name: "version"}),
	}, c, host, zap.NewNop())
}

// quietNode has nothing to report.
type quietNode struct{ t *testing.T }

func (quietNode) Report(context.Context) *nodev1.NodeReport { return &nodev1.NodeReport{} }
func (quietNode) Remembered(*nodev1.OwnerMemory)            {}
func (quietNode) Reported(bool)                             {}
func (quietNode) ClockCompared()                            {}
func (n quietNode) Fail(err error)                          { n.t.Error(err) }

func mapOf(clusterID string, version uint64, peers map[string]*fakePeer) *clusterv1.RangeMap {
	m := &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ClusterId: clusterID, MapVersion: version, ActiveVersion: clusterv1.MaxFormat}}
	groups := []*clusterv1.Group{{GroupId: clusterv1.DirectoryGroup}, {GroupId: 2}}
	for id := range peers {
		m.Nodes = append(m.Nodes, &clusterv1.Node{NodeId: id, RaftAddress: "r-" + id, ApiAddress: id, State: clusterv1.NodeState_NODE_STATE_UP})
		for _, group := range groups {
			group.Replicas = append(group.Replicas, &clusterv1.Replica{
				ReplicaId: replicaOf(id), NodeId: id, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER})
		}
	}
	m.Groups = groups
	for id, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.Keyspace_KEYSPACE_TENANT} {
		m.Ranges = append(m.Ranges, &clusterv1.Range{RangeId: uint64(id + 1), Keyspace: keyspace, GroupId: 2, Epoch: 1})
	}
	return m
}

// replicaOf returns the id of a peer's replicas.
func replicaOf(peer string) uint64 { return uint64(peer[0]) }

// A heartbeat reaches the third directory replica even if the other two hang.
func TestHeartbeatsPassNodesThatHang(t *testing.T) {
	for range 20 { // repeat, because the replicas are tried in random order
		synctest.Test(t, func(t *testing.T) {
			n := nodeAmong(t, t.Context(), map[string]*fakePeer{"x": {}, "y": {}, "z": {heartbeat: func() error { return nil }}})
			begin := time.Now()
			n.reporter.sendHeartbeat(t.Context())
			if n.reporter.leader != "z" || time.Since(begin) > 2*time.Second {
				t.Fatalf("reported to %q after %s", n.reporter.leader, time.Since(begin))
			}
		})
	}
}

// Hung nodes do not delay a registration.
func TestRegistrationPassesNodesThatHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string]*fakePeer{"x": {}, "y": {}}
		attempts := 0
		join := func() (*nodev1.JoinResponse, error) {
			attempts++
			if attempts < 4 {
				return nil, status.Error(codes.Unavailable, "an election")
			}
			return &nodev1.JoinResponse{Map: mapOf("c", 2, peers)}, nil
		}
		peers["x"].join, peers["y"].join = join, join
		life, end := context.WithCancel(t.Context())
		n := nodeAmong(t, life, peers)
		begin := time.Now()
		n.background.Go(func() { n.joiner.run(life) })
		for !n.registered.Load() {
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(begin); took > time.Second {
			t.Errorf("registered after %s", took)
		}
		end()
		n.background.Wait()
	})
}

// A removal can be confirmed only by a node that considers itself a voter, and only with a map of the same cluster.
func TestRemovalsAreConfirmed(t *testing.T) {
	voters := func(ids ...string) func() (*nodev1.Membership, error) {
		return func() (*nodev1.Membership, error) {
			m := &nodev1.Membership{Voters: map[uint64]string{}}
			for _, id := range ids {
				m.Voters[replicaOf(id)] = id
			}
			return m, nil
		}
	}
	for name, test := range map[string]struct {
		x, y      func() (*nodev1.Membership, error)
		clusterID string
		confirmed bool
	}{
		"a voter":                     {voters("x", "y"), voters("x", "y"), "c", true},
		"one hangs":                   {nil, voters("x", "y"), "c", true},
		"still a member":              {voters("x", "y", "self"), voters("x", "y", "self"), "c", false},
		"one has left itself":         {voters("y", "self"), voters("x", "y", "self"), "c", false},
		"the other one is in another": {voters("z"), voters("y"), "c", true},
		"none is a voter":             {voters("y"), voters("x"), "c", false},
		"another cluster's map":       {voters("x", "y"), voters("x", "y"), "d", false},
		"none answers":                {nil, func() (*nodev1.Membership, error) { return nil, errors.New("no") }, "c", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				peers := map[string]*fakePeer{"x": {membership: test.x}, "y": {membership: test.y}}
				n := nodeAmong(t, t.Context(), peers)
				for _, peer := range peers {
					peer.rangeMap = func() *clusterv1.RangeMap { return mapOf(test.clusterID, 2, peers) }
				}
				surplus := map[uint64]uint64{2: replicaOf("self")}
				if confirmed := n.reconciler.confirmRemovals(t.Context(), surplus); (len(confirmed) == 1) != test.confirmed {
					t.Errorf("confirmed %v", confirmed)
				}
			})
		})
	}
}
