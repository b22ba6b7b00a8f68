// Package membership makes a node part of a cluster and keeps it one: it finds the cluster, follows its map, runs
// the replicas that the map places on the node, and reports.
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

// Options say how the node finds its cluster, and whom it tells.
type Options struct {
	DataDir string
	// Where the node's API is.
	APIAddress string
	// See the options of a node.
	Join    []string
	Resolve func(ctx context.Context, addresses []string) []string
	Found   bool
	Groups  int
	// Tells apart processes on copies of one data directory.
	ProcessID         string
	HeartbeatInterval time.Duration
	Clock             *clock.Clock
	Node              Node
	Directory         Directory
	MapVersion        prometheus.Gauge
}

// Node is the node that a member speaks for.
type Node interface {
	// Report describes the node for the directory's leader.
	Report(context.Context) *nodev1.NodeReport
	// Reported is called after each heartbeat, with whether the directory's leader took it.
	Reported(taken bool)
	// ClockCompared is called after the node's clock was compared with those of others.
	ClockCompared()
	// Fail is called with the reason why the process must end.
	Fail(error)
}

// Directory is the directory as this node's own API serves it.
type Directory interface {
	Heartbeat(context.Context, *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error)
	RangeMap(context.Context, *nodev1.RangeMapRequest) (*nodev1.RangeMapResponse, error)
}

// Member makes the node part of a cluster, and keeps it one: it finds the cluster and registers, follows the map
// and runs the replicas that the map places here, and reports.
type Member struct {
	*common
	follower   follower
	reporter   reporter
	reconciler reconciler
	registrar  registrar
	joiner     joiner
	handover   handover
	readiness  readiness

	joining sync.Mutex // one attempt to become part of a cluster at a time
	closed  atomic.Bool
}

// common is what the parts of a member share.
type common struct {
	options Options
	cluster *cluster.Cluster
	host    *raft.Host
	log     *zap.Logger
	doors   doors
	// What runs until the node is closed, whatever the groups do.
	background sync.WaitGroup
	life       context.Context

	// Wakes the reconciler.
	kick chan struct{}
	// Wakes the heartbeats: there is news that must not wait.
	beat chan struct{}
	// The number of reports that are still to follow each other quickly.
	quick atomic.Int32
	// Told when the local replica of the directory has applied something.
	applied chan struct{}
	// The cluster knows this start of the node.
	registered atomic.Bool
	// The node gives its leaders away and takes no new ones.
	stopping atomic.Bool
	// The node waits for the directory's leader to let it stop, and gets the responses here.
	wantsToStop   atomic.Bool
	stopObstacles chan string
}

// New returns a member that does nothing before Start. It goes on for as long as the life that it is given.
func New(life context.Context, options Options, c *cluster.Cluster, host *raft.Host, log *zap.Logger) *Member {
	shared := &common{
		options: options, cluster: c, host: host, log: log, life: life,
		kick: make(chan struct{}, 1), beat: make(chan struct{}, 1), applied: make(chan struct{}, 1), stopObstacles: make(chan string, 1),
	}
	m := &Member{
		common: shared, follower: follower{shared}, reporter: reporter{common: shared}, reconciler: reconciler{common: shared, faults: map[uint64]error{}},
		registrar: registrar{shared}, handover: handover{common: shared},
	}
	m.joiner = joiner{common: shared, registrar: m.registrar, become: m.becomeMember}
	return m
}

// Start makes the node what it was: a member of its cluster, or one that waits for a cluster.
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
	// A start that was refused does not count: an old copy that is started again
	// and again must not overtake the original.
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

// Close waits until nothing goes on any more. The life that the member was given must have ended.
func (m *Member) Close() {
	m.closed.Store(true)
	func() { // from here on nobody becomes a member any more
		m.joining.Lock()
		defer m.joining.Unlock()
	}()
	m.background.Wait()
}

// Applied says that the local replica of the directory has applied something.
func (m *Member) Applied() { loops.Wake(m.applied) }

// Changed says that the replicas that run may not be those that should.
func (m *Member) Changed() { loops.Wake(m.kick) }

// Led says that a group has a new leader: the directory, whose leader knows no node yet, or a group that this node now leads.
func (m *Member) Led() { loops.Wake(m.beat) }

// Stopping tells whether the node gives its leaders away and takes no new ones.
func (m *Member) Stopping() bool { return m.stopping.Load() }

// Drain gives the leadership of all groups away, before a stop: writers then wait
// for a transfer, which takes milliseconds, and not for an election. It returns
// when the node leads no group that has another voter, or an error that names the
// groups that still lead here, after 10 s for each or when the context ends. The node
// takes no new leadership for long: it tells the directory's leader that it stops.
func (m *Member) Drain(ctx context.Context) error {
	m.stopping.Store(true)
	loops.Wake(m.beat)
	if m.cluster.ClusterID() == "" {
		return nil
	}
	return m.handover.handOverAll(ctx)
}

// becomeMember makes a waiting node part of a cluster, durably, and starts Raft.
// The map may be nil.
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

// Found makes a waiting node part of a new cluster. One whose settings lead to another cluster refuses.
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

// Admit registers a start of a node through the local replica of the directory.
func (m *Member) Admit(ctx context.Context, request *nodev1.JoinRequest) (*clusterv1.Map, error) {
	return m.registrar.admitNode(ctx, request)
}

// Incomplete returns the node's groups of which a member does not serve.
func (m *Member) Incomplete(ctx context.Context) map[uint64]bool { return m.handover.incomplete(ctx) }

// HandOver gives the leadership of all groups away, of some at the same time.
func (m *Member) HandOver(ctx context.Context) error { return m.handover.handOverAll(ctx) }

// Absent describes replicas that the node ought to run and does not.
func (m *Member) Absent() []*nodev1.GroupReplica { return m.reconciler.absent() }

// Waiting says what a node without a cluster waits for.
func (m *Member) Waiting() error { return m.joiner.waiting() }

// Forward passes a call on to nodes that have a replica of the directory, until
// one answers.
func Forward[A any](ctx context.Context, m *Member, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (A, error) {
	return forward(ctx, m.common, call)
}

// Successors returns the replicas that a group would be handed to, as far as others say what they do.
func (m *Member) Successors(ctx context.Context, g *raft.Replica, others []string) []uint64 {
	return m.handover.successors(g, m.phases(ctx, others))
}
