// Package scanner reads the changed partitions of the groups that the node leads. Reading them is the cost, so one scan
// serves two features. It counts the tenants' sizes for usage and size limits, always (usage.go). It also finds the
// blocks that are worth merging, and creates their jobs if merging is on; see "Merging" in planner/DESIGN.md.
package scanner

import (
	"context"
	"sync"
	"sync/atomic"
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
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// Options holds the settings and dependencies of a Scanner.
type Options struct {
	Groups   groups.Groups
	Cluster  *cluster.Cluster
	Clock    *clock.Clock
	Bucket   *owner.Bucket
	Throttle *load.Throttle
	Periods  func() (retention.Periods, error)
	// Interval is the time between two passes.
	Interval time.Duration
}

// Scanner looks after the groups that the node leads.
type Scanner struct {
	options Options
	log     *zap.Logger

	mu      sync.Mutex
	reports map[uint64]report // by group
	// retries counts the calls of Retry.
	retries atomic.Uint64
}

// New returns the scanner of a node.
func New(options Options, log *zap.Logger) *Scanner {
	return &Scanner{options: options, log: log, reports: map[uint64]report{}}
}

// Lead scans a group until the context ends. While merging is off, it creates no jobs.
func (m *Scanner) Lead(ctx context.Context, g *raft.Replica) {
	defer m.publish(g.GroupID, report{})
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
		settings := m.options.Cluster.Map().Proto().GetCluster().GetSettings()
		most := bounds{job: settings.GetJobBytes(), dataset: settings.GetMergeDatasetBytes()}
		c := conditions{
			now: now, periods: periods, bounds: most,
			format: m.options.Cluster.DataFormat(), enabled: settings.GetMerging(), held: held, retries: m.retries.Load(),
		}
		began := time.Now()
		if err := s.pass(c); err != nil && ctx.Err() == nil {
			m.log.Info("the index cannot be scanned now, will try again", zap.Uint64("group", g.GroupID), zap.Error(err))
		}
		m.publish(g.GroupID, s.report())
		m.options.Throttle.Pause(ctx, time.Since(began))
	}
}

// Retry makes the node's next passes create the merges that have failed too often. It reports whether a group has any.
func (m *Scanner) Retry(group uint64) bool {
	m.retries.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reports[group].totals.GetBlocksFailed() > 0
}

func (m *Scanner) publish(group uint64, r report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reports[group] = r
}

// Status describes a group's merging, with a list of tenants if the limit for that is not 0. Only the group's leader
// knows which blocks are unmerged.
func (m *Scanner) Status(group uint64, v statemachine.View, tenants int) (*nodev1.MergeStatus, error) {
	m.mu.Lock()
	last := m.reports[group]
	m.mu.Unlock()
	saved, err := v.MergeSavings()
	status := &nodev1.MergeStatus{}
	proto.Merge(status, last.totals)
	known, _ := m.options.Cluster.Watch()
	status.Enabled = known.GetSettings().GetMerging()
	status.BlocksSaved = saved.GetBlocks()
	status.BytesSaved = saved.GetBytes()
	if err == nil && tenants > 0 {
		var truncated bool
		status.Tenants, truncated, err = last.tenants(v, tenants)
		status.TenantsTruncated = status.TenantsTruncated || truncated
	}
	return status, err
}

// Collectors returns the metrics of merging.
func (m *Scanner) Collectors() []prometheus.Collector {
	gauge := func(name, help string, of func(*nodev1.MergeStatus) int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() (sum float64) {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, r := range m.reports {
				sum += float64(of(r.totals))
			}
			return sum
		})
	}
	return []prometheus.Collector{
		gauge("skerry_compaction_merge_waiting_blocks",
			"Finished blocks that are worth merging, in the groups that the node leads. Counted also while merging is off.",
			func(s *nodev1.MergeStatus) int64 { return int64(s.GetBlocksWaiting()) }),
		gauge("skerry_compaction_merge_saved_blocks",
			"Blocks that merging has saved so far, in the groups that the node leads.", (*nodev1.MergeStatus).GetBlocksSaved),
		gauge("skerry_compaction_merge_saved_bytes",
			"Bytes of objects that merging has saved so far, in the groups that the node leads.", (*nodev1.MergeStatus).GetBytesSaved),
	}
}
