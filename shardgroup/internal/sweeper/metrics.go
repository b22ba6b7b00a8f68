package sweeper

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

type metrics struct {
	*collectors.Set
	sweeps                                       *prometheus.CounterVec
	removedShards, removedBlocks, removedObjects prometheus.Counter
	lastSweep, asked                             prometheus.Gauge
}

func newMetrics() *metrics {
	set := new(collectors.Set)
	return &metrics{
		Set: set,
		sweeps: set.CounterVec("skerry_retention_sweeps_total",
			"Sweeps for expired data, by outcome: complete, budget (the work limit of one sweep was reached), "+
				"superseded (another leader took over), held (retention waits for a mirror or a restore), failed.", "outcome"),
		removedShards: set.Counter("skerry_retention_removed_index_shards_total",
			"Index shards removed because their data was older than its retention period."),
		removedBlocks: set.Counter("skerry_retention_removed_blocks_total",
			"Blocks that retention removed. The rate should match the rate at which compaction produced blocks one retention period earlier."),
		removedObjects: set.Counter("skerry_retention_removed_object_bytes_total",
			"Bytes of the objects of blocks that retention removed. The bucket shrinks by as much once workers have deleted those objects."),
		lastSweep: set.Gauge("skerry_retention_last_success_timestamp_seconds",
			"When a sweep of any group that the node leads last succeeded; 0 for never."),
		asked: set.Gauge("skerry_retention_index_shards_awaiting_approval",
			"Expired index shards whose removal awaits an operator's approval, in groups that the node leads. If above 0, run skerry retention plan."),
	}
}

// Collectors returns the metrics of retention.
func (s *Sweeper) Collectors() []prometheus.Collector { return s.metrics.Collectors() }
