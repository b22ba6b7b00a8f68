// Package spread holds aliases for the types that implement adaptive placement; see Node.SpreadDatasets.
// Only the Skerry server needs this package. Names that a release has exported stay, so that existing programs still compile.
package spread

import (
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/adaptive"
)

type (
	// Cluster is the interface through which a Manager uses the node that it runs on.
	Cluster = adaptive.Cluster
	// Counters count the new blocks that a process adds.
	Counters = adaptive.Counters
	// Manager periodically computes placement rules, for as long as it is the cluster's only manager.
	Manager = adaptive.Manager
	// Metrics are the adaptive placement metrics. Every node has them, even if it runs no Manager.
	Metrics = adaptive.Metrics
	// Options are the settings of adaptive placement.
	Options = adaptive.Options
	// Sample is the part of a block's metadata that Counters count.
	Sample = adaptive.Sample
)

// NewCounters returns the counters of a process. The process id must be different after each restart.
func NewCounters(process string, now func() time.Time, metrics *Metrics) *Counters {
	return adaptive.NewCounters(process, now, metrics)
}

// NewManager returns a manager for one term of leadership. It calls the given clock function only once.
func NewManager(options Options, cluster Cluster, node string, now func() time.Time, log *zap.Logger, metrics *Metrics) *Manager {
	return adaptive.NewManager(options, cluster, node, now, log, metrics)
}

// NewMetrics returns metrics that are not registered yet.
func NewMetrics() *Metrics { return adaptive.NewMetrics() }
