// Package sweeper carries out retention on a node: it removes expired data, and lets operators preview, approve and undo
// that. Package planner/retention decides what has expired.
package sweeper

import (
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// Options are the rules of retention, and what it uses.
type Options struct {
	// See the options of a node.
	Retention retention.Config
	Interval  time.Duration
	Periods   func() (retention.Periods, error)
	// Overrides has the periods of single tenants. It is nil without a file.
	Overrides *overrides.File

	Groups  groups.Groups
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
}

// New returns the sweeper of a node.
func New(options Options, log *zap.Logger) *Sweeper {
	m := newMetrics()
	return &Sweeper{options: options, metrics: m, log: log, questions: questions{shards: m.asked}}
}
