package simcluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/server/connections"
	"github.com/skerrydb/skerry/internal/harness/simnet"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

// errCrashed is the cancellation cause that simulates a crash: the process loses the network at once, and transfers no leaderships.
var errCrashed = errors.New("the process has crashed")

// machine runs one process: a node with its router, or a router alone.
type machine struct {
	*simulation
	network *simnet.Network
	// address is also the machine's name in the network. suffix is appended to the name of its data directory.
	address, suffix string
	hasNode         bool
	zone            string
	// playsPyroscope is set if the node stands in for Pyroscope's metastore. It then ignores the owner record, and applies no retention.
	playsPyroscope bool
	// join returns the addresses that the process's -join resolves to.
	join func() []string
	// founding is the first range map, and founderID is the node's id in it. They are set until the first start of a node that creates a cluster.
	founding  *clusterv1.RangeMap
	founderID string

	// node is the node that runs, or that ran last.
	node atomic.Pointer[shardgroup.Node]
	// dismissed is set once the machine is meant to leave its cluster. No fault is then injected into it, and its process may exit.
	dismissed atomic.Bool
	// frozen keeps the process from starting while its disk is copied or replaced.
	frozen  atomic.Bool
	process atomic.Pointer[process]
}

type process struct {
	stop   context.CancelCauseFunc
	exited context.Context
}

// start starts the machine's process, unless it is running. As in the real server, a node restarts after a recovery has made it leave its cluster.
func (m *machine) start() {
	if m.runs() || m.frozen.Load() {
		return
	}
	ctx, stop := context.WithCancelCause(m.life)
	exited, exit := context.WithCancel(context.Background())
	m.process.Store(&process{stop, exited})
	m.processes.Go(func() {
		defer exit()
		defer stop(nil)
		err := m.serve(ctx)
		for errors.Is(err, shardgroup.ErrRetired) {
			if _, err = shardgroup.Retire(m.dataDir()); err == nil {
				err = m.serve(ctx)
			}
		}
		if err == nil {
			return
		}
		m.model.log("%s exits: %v", m.address, err)
		m.model.locked(func() {
			if !m.dismissed.Load() && m.model.restores.running == 0 {
				m.model.violate(RuleServes, fmt.Sprintf("%s exits: %v", m.address, err), nil)
			}
		})
	})
}

func (m *machine) runs() bool {
	p := m.process.Load()
	return p != nil && p.exited.Err() == nil
}

// stop ends the process, and waits for it. The cause is errCrashed, or nil for a clean shutdown.
func (m *machine) stop(cause error) {
	if p := m.process.Load(); p != nil {
		p.stop(cause)
		<-p.exited.Done()
	}
}

func (m *machine) dataDir() string { return filepath.Join(m.dir, "data", m.address+m.suffix) }

// serve wires and runs the process, until the context ends or the node fails.
func (m *machine) serve(ctx context.Context) (err error) {
	host := m.network.Host(m.address)
	defer host.Close()
	pool, err := router.NewPool(router.PoolOptions{Dial: []grpc.DialOption{grpc.WithContextDialer(host.Dial)}})
	if err != nil {
		return err
	}
	defer pool.Close()
	if !m.hasNode {
		return m.serveRouter(ctx, host, pool)
	}
	log := m.log.Named(m.address)
	settings := m.nodeOptions(host, pool)
	if m.playsPyroscope {
		settings.Periods = nil
	}
	if m.plan.NoObjects {
		settings.ObjectCheckInterval = 0
	}
	node, err := shardgroup.Open(ctx, settings, log, prometheus.NewRegistry())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Close()) }()
	m.founding, m.founderID = nil, ""
	m.node.Store(node)
	if err := node.RecoverDeadLetters(m.bucket(), 15*time.Second); err != nil {
		return err
	}
	direct := router.Direct(node.Service())
	routing, err := router.New(router.Options{ID: node.ID()}, pool.Nodes(node.ID(), direct), router.StaticSeeds(direct), log, nil)
	if err != nil {
		return err
	}
	defer routing.Close()
	defer m.watchLayout(routing)()
	node.CheckDeletionsWith(recovery.DeletionCheck(routing))
	options, err := router.NodeServerOptions(nil, log, nil)
	if err != nil {
		return err
	}
	server := grpc.NewServer(slices.Concat(options, node.ServerOptions(), []grpc.ServerOption{grpc.WaitForHandlers(true)})...)
	defer server.Stop()
	nodev1.RegisterNodeServiceServer(server, node.Service())
	healthv1.RegisterHealthServer(server, readiness{health.NewServer(), node})
	routing.RegisterIndex(server)
	routing.RegisterAdmin(server)
	go func() { _ = server.Serve(host.Listen(m.address)) }() // Serve ends with the host.
	defer host.Close()
	select {
	case err := <-node.Failed():
		sleep(ctx, time.Second) // Like a real server, finish the running calls, such as the one that told the node to leave.
		return err
	case <-ctx.Done():
	}
	if !errors.Is(context.Cause(ctx), errCrashed) {
		handover, cancel := context.WithTimeout(m.life, 5*time.Second)
		defer cancel()
		_ = node.Drain(handover) // Groups that the node still leads hold elections.
	}
	return nil
}

// readiness is the health service of a node.
type readiness struct {
	*health.Server
	node *shardgroup.Node
}

func (r readiness) Check(context.Context, *healthv1.HealthCheckRequest) (*healthv1.HealthCheckResponse, error) {
	if r.node.Ready() != nil {
		return &healthv1.HealthCheckResponse{Status: healthv1.HealthCheckResponse_NOT_SERVING}, nil
	}
	return &healthv1.HealthCheckResponse{Status: healthv1.HealthCheckResponse_SERVING}, nil
}

func (m *machine) nodeOptions(host *simnet.Host, pool *router.Pool) shardgroup.Options {
	return shardgroup.Options{
		DataDir: m.dataDir(), RaftAddress: m.address + "0", APIAddress: m.address, Zone: m.zone, Founding: m.founding, NodeID: m.founderID,
		Transport: host.Raft(), Peers: pool.Client, NamedPeers: pool.NamedClient,
		Join: []string{"nodes:1"}, Resolve: func(context.Context, []string) []string { return m.join() },
		RTT: m.scale.rtt, HeartbeatInterval: m.scale.heartbeat, Disk: disk.Options{Interval: time.Minute},
		CacheBytes: 4 << 20, MemTableBytes: 1 << 20, RecordWork: 1 << 20, // Logs are cut early, so that new replicas get snapshots.
		Compaction: m.scale.compaction, Retention: m.scale.retention, RetentionInterval: m.scale.sweep, Periods: m.model.periods,
		AwaitsBucket: true, ObjectCheckInterval: 500 * time.Millisecond,
	}
}

func (m *machine) serveRouter(ctx context.Context, host *simnet.Host, pool *router.Pool) error {
	settings, log := router.Options{AllowTenantDeletion: true}, m.log.Named(m.address)
	routing, err := router.New(settings, pool.Nodes("", nil), pool.Seeds(m.join()), log, nil)
	if err != nil {
		return err
	}
	defer routing.Close()
	defer m.watchLayout(routing)()
	options, err := router.ServerOptions(settings, log, nil)
	if err != nil {
		return err
	}
	metrics, err := connections.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		return err
	}
	listener := connections.Bound(host.Listen(m.address), connections.Options{Port: "grpc", Max: 1000}, log, metrics)
	server := grpc.NewServer(slices.Concat(listener.ServerOptions(), options, []grpc.ServerOption{grpc.WaitForHandlers(true)})...)
	defer server.Stop()
	routing.RegisterPublic(server)
	routing.RegisterAdmin(routing.PublicRegistrar(server))
	go func() { _ = server.Serve(listener) }() // Serve ends with the host.
	<-ctx.Done()
	return nil
}
