// Package reads serves the queries of a node, and bounds their number, their time and the memory of their responses.
package reads

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// Options are the limits and dependencies of a node's reads.
type Options struct {
	// These limits are documented in shardgroup.Options.
	MaxReads, MaxQueuedReads int
	MaxAnswersBytes          int64
	QueryTimeout             time.Duration
	// Overrides holds the per-tenant limits. It is nil if no overrides file is configured.
	Overrides *overrides.File

	Groups groups.Groups
	Meter  *load.Meter
	Brake  *load.Brake
	// CompactionStarved, if set, reports whether compaction lacks the node's CPU time.
	CompactionStarved func() bool
}

// Reads serves the queries of the node API.
type Reads struct {
	options Options
	limits  *limits
}

// New returns the reads of a node.
func New(options Options, log *zap.Logger) *Reads {
	r := &Reads{options: options, limits: newLimits(options, newMetrics(), newReadUsage(log))}
	if options.CompactionStarved != nil {
		r.limits.turns.ShareWhile(options.CompactionStarved)
	}
	if options.Overrides != nil {
		r.limits.own = options.Overrides.Reads
	}
	return r
}

// Wrote notes that the node has applied an entry, so that reads leave some CPUs free for writes.
func (r *Reads) Wrote() { r.limits.turns.Wrote() }

// Places returns how many reads of one tenant may run or wait on the node.
func (r *Reads) Places(tenant string) int { return r.limits.of(readKind{tenant: tenant}).places }

// Usage reports which tenant's reads took the most CPU time in the last minute.
func (r *Reads) Usage() *nodev1.ReadReport { return r.limits.usage.report() }

// InProgress returns how many reads have been admitted, and how many of these work in the store.
func (r *Reads) InProgress() (admitted, working int) {
	r.limits.mu.Lock()
	defer r.limits.mu.Unlock()
	return r.limits.entered, r.limits.turns.Working()
}

// Collectors returns the metrics of reads.
func (r *Reads) Collectors() []prometheus.Collector {
	return []prometheus.Collector{r.limits.metrics.readsInProgress, r.limits.metrics.readsRefused, r.limits.usage}
}

type metrics struct {
	readsInProgress prometheus.Gauge
	readsRefused    *prometheus.CounterVec
}

func newMetrics() *metrics {
	return &metrics{
		readsInProgress: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_node_reads_in_progress", Help: "Reads of data that are running or queued. Above -limits.max-reads, queries wait.",
		}),
		readsRefused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_node_refused_reads_total",
			Help: "Refused reads, by limit: too many in progress (queue), no memory for the response (bytes), " +
				"query timeout (time), or the tenant's own concurrency limit (tenant).",
		}, []string{"limit"}),
	}
}
