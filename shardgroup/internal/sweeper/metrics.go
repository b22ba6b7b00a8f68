package sweeper

import "github.com/prometheus/client_golang/prometheus"

// metrics count the sweeps of the groups that the node leads.
type metrics struct {
	sweeps                                       *prometheus.CounterVec
	removedShards, removedBlocks, removedObjects prometheus.Counter
	lastSweep, asked                             prometheus.Gauge
}

func newMetrics() *metrics {
	return &metrics{
		sweeps: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_retention_sweeps_total",
			Help: "Sweeps for expired data, by outcome: complete, budget (the work limit of one sweep was reached), " +
				"superseded (another leader took over), held (retention waits for a mirror or a restore), failed.",
		}, []string{"outcome"}),
		removedShards: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_retention_removed_index_shards_total",
			Help: "Index shards removed because their data was older than its retention period.",
		}),
		removedBlocks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_retention_removed_blocks_total",
			Help: "Blocks that retention removed. The rate should match the rate at which compaction produced blocks one retention period earlier.",
		}),
		removedObjects: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_retention_removed_object_bytes_total",
			Help: "Bytes of the objects of blocks that retention removed. The bucket shrinks by as much once workers have deleted those objects.",
		}),
		lastSweep: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_retention_last_success_timestamp_seconds", Help: "When a sweep of any group that the node leads last succeeded; 0 for never.",
		}),
		asked: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_retention_index_shards_awaiting_approval",
			Help: "Expired index shards whose removal awaits an operator's approval, in groups that the node leads. If above 0, run skerry retention plan.",
		}),
	}
}

// Collectors returns the metrics of retention.
func (s *Sweeper) Collectors() []prometheus.Collector {
	m := s.metrics
	return []prometheus.Collector{m.sweeps, m.removedShards, m.removedBlocks, m.removedObjects, m.lastSweep, m.asked}
}
