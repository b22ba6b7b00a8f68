// Package membership manages a node's membership in its cluster. It finds the cluster, follows the cluster's map, runs the replicas
// that the map places on the node, and sends heartbeats.
package membership

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// Options holds the settings and dependencies of a Member.
type Options struct {
	DataDir string
	// APIAddress is the advertised address of the node's API.
	APIAddress string
	// Join, Resolve, Found and Groups are documented in the node's options.
	Join    []string
	Resolve func(ctx context.Context, addresses []string) []string
	Found   bool
	Groups  int
	// ProcessID distinguishes processes that run on copies of the same data directory.
	ProcessID         string
	HeartbeatInterval time.Duration
	Clock             *clock.Clock
	Node              Node
	Directory         Directory
	MapVersion        prometheus.Gauge
}

// Node is the node that a Member represents.
type Node interface {
	// Report describes the node for the directory's leader.
	Report(context.Context) *nodev1.NodeReport
	// Reported is called after each heartbeat, with whether the directory's leader accepted it.
	Reported(taken bool)
	// ClockCompared is called after the node's clock has been compared with the other nodes' clocks.
	ClockCompared()
	// Remembered is called with the leader's copy of the last bucket owner record that the cluster has seen; see owner.Memory.
	Remembered(*nodev1.OwnerMemory)
	// Fail is called with the reason why the process must end.
	Fail(error)
}

// Directory is the part of this node's own API that serves directory calls.
type Directory interface {
	Heartbeat(context.Context, *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error)
	RangeMap(context.Context, *nodev1.RangeMapRequest) (*nodev1.RangeMapResponse, error)
}

// Member manages the node's membership in a cluster. It finds the cluster and registers with it, follows the map, runs the replicas
// that the map places on this node, and sends heartbeats.
type Member struct {
	*common
	reporter   reporter
	reconciler reconciler
	joiner     joiner
	readiness  readiness

	joining sync.Mutex // serializes attempts to join a cluster
	closed  atomic.Bool
}

// common holds the state that the components of a Member share.
type common struct {
	options     Options
	cluster     *cluster.Cluster
	host        *raft.Host
	log         *zap.Logger
	joinTargets joinTargets
	// background tracks the goroutines that run until the node is closed.
	background sync.WaitGroup
	life       context.Context

	// kick wakes the reconciler, which starts and removes replicas.
	kick chan struct{}
	// beat triggers an immediate heartbeat.
	beat chan struct{}
	// quick is the number of reports that are still to be sent at a shortened heartbeat interval (see quickReports).
	quick atomic.Int32
	// applied is signalled when the local directory replica has applied an entry.
	applied chan struct{}
	// registered is set once the directory has recorded this start of the node.
	registered atomic.Bool
	// stopping is set while the node transfers its leaderships away and accepts no new ones.
	stopping atomic.Bool
	// wantsToStop is set while the node waits for permission to stop. The leader's responses arrive on stopObstacles.
	wantsToStop   atomic.Bool
	stopObstacles chan string
	// readyObstacle is the leader's last response to a starting node. It is nil before the first, and stays once it is empty.
	readyObstacle atomic.Pointer[string]
	sick          atomic.Bool
}

// New returns a Member that does nothing until Start is called, and then runs until the given context ends.
func New(life context.Context, options Options, c *cluster.Cluster, host *raft.Host, log *zap.Logger) *Member {
	shared := &common{
		options: options, cluster: c, host: host, log: log, life: life,
		kick: make(chan struct{}, 1), beat: make(chan struct{}, 1), applied: make(chan struct{}, 1), stopObstacles: make(chan string, 1),
	}
	m := &Member{
		common: shared, reporter: reporter{common: shared}, reconciler: reconciler{common: shared, faults: map[uint64]error{}},
	}
	m.joiner = joiner{common: shared, become: m.becomeMember, greeted: map[string]bool{}}
	m.joiner.missed.set = map[string]bool{}
	return m
}

// Start resumes the node's membership in its cluster. A node without a cluster starts to look for one.
func (m *Member) Start() error {
	member := m.cluster.ClusterID() != ""
	if member {
		err := m.remember()
		if err == nil {
			err = m.joiner.askAround(m.life)
		}
		if err != nil {
			return err
		}
	}
	// Store the new boot count only after the check above has passed. Otherwise, repeated attempts to start an old copy of the data
	// directory would raise the copy's boot count above the original's.
	if err := cluster.WriteBoots(m.options.DataDir, m.cluster.Record.GetBoots()); err != nil {
		return err
	}
	if member {
		if err := m.startRaft(); err != nil {
			return err
		}
	}
	m.background.Go(func() { m.joiner.run(m.life) })
	return nil
}

// Close waits for the member's goroutines. The context that was passed to New must have ended.
func (m *Member) Close() {
	m.closed.Store(true)
	func() { // wait for a join in progress; later joins fail because m.closed is set
		m.joining.Lock()
		defer m.joining.Unlock()
	}()
	m.background.Wait()
}

// Applied notifies the member that the local directory replica has applied an entry.
func (m *Member) Applied() { loops.Wake(m.applied) }

// Changed notifies the member that the running replicas may no longer match the map.
func (m *Member) Changed() { loops.Wake(m.kick) }

// Led triggers a heartbeat after a leader change: either the directory has a new leader, which has no reports yet, or this node has
// become a group's leader.
func (m *Member) Led() { loops.Wake(m.beat) }

// Stopping reports whether the node is transferring its leaderships away in order to stop.
func (m *Member) Stopping() bool { return m.stopping.Load() }

// Drain transfers the leadership of all groups to other nodes before a stop, so that writers wait milliseconds for a transfer instead
// of waiting for an election. It also tells the directory's leader that the node is stopping, so that the node does not keep any
// leadership that it gains later.
//
// Drain returns nil once the node leads no group that has another voter. After 10 s per group, or when the context ends, it returns an
// error that names the groups that the node still leads.
func (m *Member) Drain(ctx context.Context) error {
	m.stopping.Store(true)
	loops.Wake(m.beat)
	if m.cluster.ClusterID() == "" {
		return nil
	}
	return m.HandOver(ctx)
}

// becomeMember durably records the node's membership in a cluster, and starts Raft. The map may be nil.
func (m *Member) becomeMember(join func(cluster.Identity) (cluster.Identity, error), known *clusterv1.RangeMap) error {
	m.joining.Lock()
	defer m.joining.Unlock()
	if m.closed.Load() || m.life.Err() != nil {
		return fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)
	}
	if err := m.cluster.Join(join, known); err != nil {
		return err
	}
	err := m.remember()
	if err == nil {
		err = m.startRaft()
	}
	if err != nil {
		m.options.Node.Fail(err)
	}
	return err
}

// Found makes a waiting node a member of a new cluster. It fails if the node's join addresses lead to another cluster.
func (m *Member) Found(ctx context.Context, first *clusterv1.RangeMap) error {
	if m.cluster.ClusterID() == "" {
		if err := m.joiner.checkBeside(ctx, first.GetCluster()); err != nil {
			return err
		}
	}
	return m.becomeMember(func(id cluster.Identity) (cluster.Identity, error) {
		return cluster.Found(m.options.DataDir, id, first)
	}, nil)
}

// Absent describes the replicas that should run on this node but do not.
func (m *Member) Absent() []*nodev1.GroupReplica { return m.reconciler.absent() }

// Sick reports whether the directory's leader has judged that other nodes would serve clients better.
func (m *Member) Sick() bool { return m.sick.Load() }

// Waiting returns an error that explains why the node has no cluster yet.
func (m *Member) Waiting() error { return m.joiner.waiting() }

// Forward tries a call on the nodes with a directory replica, until one of them responds.
func Forward[A any](ctx context.Context, m *Member, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (A, error) {
	return forward(ctx, m.common, call)
}

// Successors returns the replicas to which a group's leadership would be transferred, based on the phases that the other nodes report.
func (m *Member) Successors(ctx context.Context, g *raft.Replica, others []string) []uint64 {
	return m.successors(g, m.phases(ctx, others))
}
