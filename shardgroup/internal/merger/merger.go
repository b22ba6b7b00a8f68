// Package merger finds a group's finished blocks that are worth merging, and creates their jobs. The rule is
// compaction.Merges; see "Merging" in planner/DESIGN.md.
package merger

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// Options holds the settings and dependencies of a Merger.
type Options struct {
	Groups  groups.Groups
	Cluster *cluster.Cluster
	Clock   *clock.Clock
	Bucket  *owner.Bucket
	Periods func() (retention.Periods, error)
	// Interval is the time between two passes.
	Interval time.Duration
}

// Merger looks after the groups that the node leads.
type Merger struct {
	options Options
	log     *zap.Logger

	mu      sync.Mutex
	waiting map[uint64]*nodev1.MergeStatus // by group
}

// New returns the merger of a node.
func New(options Options, log *zap.Logger) *Merger {
	return &Merger{options: options, log: log, waiting: map[uint64]*nodev1.MergeStatus{}}
}

// Lead creates a group's jobs until the context ends. While merging is off, it only counts the blocks that wait.
func (m *Merger) Lead(ctx context.Context, g *raft.Replica) {
	defer m.publish(g.GroupID, nil)
	s := &search{group: g, partitions: map[uint64]*partition{}}
	s.propose = func(command groups.Command) (*raftlogv1.Result, error) {
		return m.options.Groups.Propose(ctx, g, command)
	}
	for loops.Pause(ctx, m.options.Interval) {
		now, clockErr := m.options.Clock.Trusted()
		periods, err := m.options.Periods()
		if clockErr != nil || err != nil || m.options.Cluster.Map() == nil {
			continue // retention reports these faults
		}
		held := m.options.Cluster.Restoring() || m.options.Bucket.Mirrored() || !m.options.Bucket.Allows()
		jobBytes := m.options.Cluster.Map().Proto().GetCluster().GetSettings().GetJobBytes()
		if err := s.pass(conditions{now, periods, jobBytes, m.enabled(), held}); err != nil && ctx.Err() == nil {
			m.log.Info("blocks cannot be merged now, will try again", zap.Uint64("group", g.GroupID), zap.Error(err))
		}
		m.publish(g.GroupID, s.status())
	}
}

func (m *Merger) enabled() bool {
	known := m.options.Cluster.Map()
	return known != nil && known.Proto().GetCluster().GetSettings().GetMerging()
}

func (m *Merger) publish(group uint64, status *nodev1.MergeStatus) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.waiting[group] = status
}

// Status describes a group's merging. Only its leader knows which blocks wait.
func (m *Merger) Status(group uint64, v statemachine.View) (*nodev1.MergeStatus, error) {
	saved, err := v.MergeSavings()
	status := &nodev1.MergeStatus{Enabled: m.enabled(), BlocksSaved: saved.GetBlocks(), BytesSaved: saved.GetBytes()}
	m.mu.Lock()
	defer m.mu.Unlock()
	proto.Merge(status, m.waiting[group])
	return status, err
}

// Collectors returns the metric of merging.
func (m *Merger) Collectors() []prometheus.Collector {
	return []prometheus.Collector{prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_compaction_merge_waiting_blocks",
		Help: "Finished blocks that are worth merging, in the groups that the node leads. Counted also while merging is off.",
	}, func() (blocks float64) {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, status := range m.waiting {
			blocks += float64(status.GetBlocksWaiting())
		}
		return blocks
	})}
}
