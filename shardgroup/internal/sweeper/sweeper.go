// Package sweeper carries out retention on a node: it removes expired data, and lets operators preview, approve and undo
// that. Package planner/retention decides what has expired.
package sweeper

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// Options holds the retention rules and the dependencies of a Sweeper.
type Options struct {
	// Retention, Interval and Periods are documented in the node's options.
	Retention retention.Config
	Interval  time.Duration
	Periods   func() (retention.Periods, error)
	// Overrides provides the per-tenant periods. It is nil if no overrides file is configured.
	Overrides *overrides.File

	Groups  groups.Groups
	Peers   peers.Peers
	Reads   *reads.Reads
	Cluster *cluster.Cluster
	Clock   *clock.Clock
	Bucket  *owner.Bucket
}

// Sweeper sweeps the groups that the node leads, and serves the calls of the node API about retention.
type Sweeper struct {
	options   Options
	metrics   *metrics
	log       *zap.Logger
	questions questions
	overdue   overdue
	// leaders holds a *groupSweeper for each group that the node leads.
	leaders sync.Map
	// parsing bounds the memory of previews: one parses its overrides at a time.
	parsing sync.Mutex
	started time.Time

	mu       sync.Mutex
	opinions map[string]opinion // by node id
}

// New returns the sweeper of a node.
func New(options Options, log *zap.Logger) *Sweeper {
	m := newMetrics()
	return &Sweeper{
		options: options, metrics: m, log: log, started: time.Now(), opinions: map[string]opinion{},
		questions: questions{shards: m.asked, groups: map[uint64][]*nodev1.RetentionQuestion{}},
		overdue:   overdue{groups: map[uint64]overdueTenants{}, overLimit: map[uint64]map[string]string{}},
	}
}
