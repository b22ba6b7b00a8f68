package shardgroup

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	planner "github.com/skerrydb/skerry/planner/adaptive"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/adaptive"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// adaptivePlacement holds the node's state for adaptive placement, which decides over how many shards each dataset is spread. It does
// nothing until SpreadDatasets is called.
type adaptivePlacement struct {
	node    *Node
	options adaptive.Options // must not be read until the channel begun is closed
	begun   chan struct{}
	start   sync.Once
	// counters counts the added blocks. It is nil until SpreadDatasets is called.
	counters atomic.Pointer[adaptive.Counters]
	// manager is set only while this node leads the directory.
	manager atomic.Pointer[adaptive.Manager]
	// abandoned is set only while this node leads the directory without a manager.
	abandoned atomic.Pointer[nodev1.Finding]
}

// SpreadDatasets enables adaptive placement on the node. The node then counts the blocks that it adds. While it leads the
// directory, it also publishes the number of shards per dataset for Pyroscope's distributors. A second call returns an error.
func (n *Node) SpreadDatasets(options adaptive.Options) error {
	if options.Bucket == nil {
		return fmt.Errorf("%w: adaptive placement needs a bucket", fault.ErrBadRequest)
	}
	if err := options.Validate(); err != nil {
		return fmt.Errorf("%w: adaptive placement: %w", fault.ErrBadRequest, err)
	}
	err := fmt.Errorf("%w: adaptive placement is already enabled", fault.ErrBadRequest)
	n.adaptive.start.Do(func() {
		n.adaptive.options = options
		counters := adaptive.NewCounters(n.processID, n.clock.Time, n.metrics.adaptive)
		n.metrics.adaptive.Watch(counters)
		n.adaptive.counters.Store(counters)
		close(n.adaptive.begun)
		err = nil
	})
	return err
}

// Counting returns a callback for the result of an AddBlock command. The callback counts the block for adaptive placement, unless
// the command failed or the block was a duplicate. Counting returns nil if there is nothing to count.
func (a *adaptivePlacement) Counting(block *metastorev1.BlockMeta) func(*raftlogv1.Result) {
	counters := a.counters.Load()
	sample := counters.Sample(block)
	if sample == nil {
		return nil
	}
	return func(result *raftlogv1.Result) {
		if result.GetStatus() == raftlogv1.Result_STATUS_OK {
			counters.Count(sample)
		}
	}
}

// run manages adaptive placement while this replica leads the directory.
func (a *adaptivePlacement) run(ctx context.Context, epoch uint64) {
	if !a.awaitStart(ctx) {
		return
	}
	g := a.node.host.Replica(clusterv1.DirectoryGroup)
	if g == nil {
		return
	}
	m := adaptive.NewManager(a.options, placedCluster{a.node, g, epoch}, a.node.ID(), a.node.clock.Time, a.node.log.Named("spread"), a.node.metrics.adaptive)
	a.manager.Store(m)
	defer a.manager.CompareAndSwap(m, nil)
	m.Run(ctx)
}

// awaitStart reports whether adaptive placement was enabled before the context ended. Until then it watches for rules
// that an earlier run has left behind.
func (a *adaptivePlacement) awaitStart(ctx context.Context) bool {
	defer a.abandoned.Store(nil)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-a.begun:
			return true
		case <-time.After(time.Minute):
		}
		if bucket := a.node.bucket.Store(); bucket != nil && a.node.bucket.TakenOver() {
			a.abandoned.Store(adaptive.Abandoned(ctx, bucket, a.node.clock.Time()))
		}
	}
}

// Findings returns the problems of adaptive placement, if this node leads the directory.
func (a *adaptivePlacement) Findings() []*nodev1.Finding {
	if finding := a.abandoned.Load(); finding != nil {
		return []*nodev1.Finding{finding}
	}
	m := a.manager.Load()
	if m == nil {
		return nil
	}
	return slices.DeleteFunc([]*nodev1.Finding{m.Finding(), m.OtherWriter()}, func(f *nodev1.Finding) bool { return f == nil })
}

// placedCluster gives the adaptive placement manager access to the cluster, for one leader epoch of the directory.
type placedCluster struct {
	node      *Node
	directory *raft.Replica
	epoch     uint64
}

func (c placedCluster) Nodes() []string {
	var nodes []string
	for _, node := range c.node.cluster.Map().Proto().GetNodes() {
		if !node.Gone() {
			nodes = append(nodes, node.GetNodeId())
		}
	}
	return nodes
}

func (c placedCluster) Samples(ctx context.Context, node string, request *nodev1.PlacementSamplesRequest) (*nodev1.PlacementSamplesResponse, error) {
	client, err := c.node.peers.Node(node)
	if err != nil {
		return nil, err
	}
	return client.PlacementSamples(ctx, request)
}

// Leads returns nil if this node still leads the directory. A linearizable read is enough to check that, because a new leader
// claims its epoch in the directory before it does anything else.
func (c placedCluster) Leads(ctx context.Context) error {
	answer, err := c.directory.Read(ctx, statemachine.ReadStatus{})
	if err != nil {
		return fmt.Errorf("cannot confirm that this node still leads the directory group: %w", err)
	}
	if now := answer.(statemachine.Status).LeaderEpoch; now != c.epoch {
		return fmt.Errorf("%w: another leader of the directory group took over", fault.ErrNotReady)
	}
	return nil
}

func (c placedCluster) TakenOver() bool { return c.node.bucket.TakenOver() }

func (c placedCluster) Settings() *clusterv1.Settings {
	return c.node.cluster.Map().Proto().GetCluster().GetSettings()
}

func (c placedCluster) Overrides() (map[string]planner.Override, error) {
	if c.node.overrides == nil {
		return nil, nil
	}
	return c.node.overrides.Placement()
}

// PlacementSamples returns one page of the node's adaptive placement counters.
func (s service) PlacementSamples(_ context.Context, request *nodev1.PlacementSamplesRequest) (*nodev1.PlacementSamplesResponse, error) {
	counters := s.node.adaptive.counters.Load()
	if counters == nil {
		return nil, fault.ToStatus(fault.ErrAdaptiveOff, clusterv1.DirectoryGroup)
	}
	return counters.Page(request), nil
}

// DescribePlacement returns the number of shards for each dataset, as computed by the adaptive placement manager.
func (s service) DescribePlacement(_ context.Context, request *nodev1.DescribePlacementRequest) (*nodev1.DescribePlacementResponse, error) {
	switch m := s.node.adaptive.manager.Load(); {
	case m != nil:
		return m.Describe(request), nil
	case s.node.adaptive.counters.Load() == nil && s.node.controller.Load() != nil:
		return nil, fault.ToStatus(fault.ErrAdaptiveOff, clusterv1.DirectoryGroup)
	default:
		return nil, groups.NotLeader(s.node.groups, clusterv1.DirectoryGroup)
	}
}
