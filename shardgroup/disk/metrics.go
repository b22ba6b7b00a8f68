package disk

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

type metrics struct {
	*collectors.Set
	probes                    *prometheus.HistogramVec
	state, level, free, total *prometheus.GaugeVec
	sync                      *prometheus.GaugeVec
	failures                  *prometheus.CounterVec
}

func newMetrics() *metrics {
	set := new(collectors.Set)
	gauge := func(name, help string) *prometheus.GaugeVec {
		return set.GaugeVec("skerry_disk_"+name, help, "directory")
	}
	return &metrics{
		Set: set,
		probes: set.HistogramVec("skerry_disk_probe_duration_seconds",
			"Duration of completed disk probes (a small write and a sync). Above 10 ms the disk is slow.",
			prometheus.ExponentialBuckets(0.0001, 4, 10), "directory"),
		state: gauge("state", "State of the disk: 0 healthy, 1 slow, 2 stalled, 3 failed. The process exits if the disk is stalled or failed."),
		level: gauge("level", "Free space: 0 normal, 1 low, 2 full. At 1 the node refuses new blocks. At 2 the node's replicas stop."),
		free:  gauge("free_bytes", "Bytes that may still be written. Below -disk.low-bytes the node refuses new blocks."),
		total: gauge("total_bytes", "Size of the disk."),
		sync: gauge("sync_seconds",
			"Sustained time to sync the Raft log and disk probes, ignoring spikes. A node that is much slower than other nodes hands over leadership."),
		failures: set.CounterVec("skerry_disk_failures_total",
			"Disk probes and free space checks that failed. If this counter grows at all, check the disk.", "directory", "what"),
	}
}

// show sets the gauges of a directory from its status.
func (m *metrics) show(directory string, status Status) {
	m.state.WithLabelValues(directory).Set(float64(status.State))
	m.level.WithLabelValues(directory).Set(float64(status.Level))
	m.sync.WithLabelValues(directory).Set(status.Sync.Seconds())
	if status.TotalBytes > 0 {
		m.free.WithLabelValues(directory).Set(float64(status.FreeBytes))
		m.total.WithLabelValues(directory).Set(float64(status.TotalBytes))
	}
}
