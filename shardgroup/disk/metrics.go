package disk

import "github.com/prometheus/client_golang/prometheus"

// metrics belong to one watchdog.
type metrics struct {
	probes                    *prometheus.HistogramVec
	state, level, free, total *prometheus.GaugeVec
	sync                      *prometheus.GaugeVec
	failures                  *prometheus.CounterVec
}

func newMetrics() *metrics {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "skerry_disk_" + name, Help: help}, []string{"directory"})
	}
	return &metrics{
		probes: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "skerry_disk_probe_duration_seconds", Help: "Duration of completed disk probes (a small write and a sync). Above 10 ms the disk is slow.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 4, 10),
		}, []string{"directory"}),
		state: gauge("state", "State of the disk: 0 healthy, 1 slow, 2 stalled, 3 failed. The process exits if the disk is stalled or failed."),
		level: gauge("level", "Free space: 0 normal, 1 low, 2 full. At 1 the node refuses new blocks. At 2 the node's replicas stop."),
		free:  gauge("free_bytes", "Bytes that may still be written. Below -disk.low-bytes the node refuses new blocks."),
		total: gauge("total_bytes", "Size of the disk."),
		sync: gauge("sync_seconds",
			"Sustained time to sync the Raft log and disk probes, ignoring spikes. A node that is much slower than other nodes hands over leadership."),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_disk_failures_total", Help: "Disk probes and free space checks that failed. If this counter grows at all, check the disk.",
		}, []string{"directory", "what"}),
	}
}

func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.probes, m.state, m.level, m.free, m.total, m.sync, m.failures}
}

// show publishes a status.
func (m *metrics) show(directory string, status Status) {
	m.state.WithLabelValues(directory).Set(float64(status.State))
	m.level.WithLabelValues(directory).Set(float64(status.Level))
	m.sync.WithLabelValues(directory).Set(status.Sync.Seconds())
	if status.TotalBytes > 0 {
		m.free.WithLabelValues(directory).Set(float64(status.FreeBytes))
		m.total.WithLabelValues(directory).Set(float64(status.TotalBytes))
	}
}
