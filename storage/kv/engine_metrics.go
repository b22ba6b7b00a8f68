package kv

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/prometheus/client_golang/prometheus"
)

// metric pairs a metric's description with the function that reads its value.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	take func(m *pebble.Metrics, e *engineEvents) float64
}

type engineMetrics struct {
	engine  *Engine
	metrics []metric
}

// Metrics returns a collector of the engine's disk, memory, cache, compaction and stall metrics. It may be registered once per
// registry. It collects nothing after Close, or if the store is not Pebble.
func (e *Engine) Metrics() prometheus.Collector {
	return &engineMetrics{engine: e, metrics: []metric{
		gauge("disk_usage_bytes", "Total size of the store's files.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.DiskSpaceUsage())
		}),
		gauge("memtable_bytes", "Total size of the memtables.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.MemTable.Size)
		}),
		gauge("memtables", "Number of memtables.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.MemTable.Count)
		}),
		gauge("tables", "Number of sstables on disk.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Total().TablesCount)
		}),
		gauge("l0_files", "Number of sstables in level 0.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Levels[0].TablesCount)
		}),
		gauge("l0_sublevels", "Number of sublevels in level 0. Writes stall if there are too many.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Levels[0].Sublevels)
		}),
		gauge("read_amplification", "Number of sstables that a read may have to search. Above 20, compaction is behind and reads are slow.",
			func(m *pebble.Metrics, _ *engineEvents) float64 {
				return float64(m.ReadAmp())
			}),
		gauge("compaction_debt_bytes", "Estimated bytes still to be compacted. Steady growth means that the disk or the CPU cannot keep up.",
			func(m *pebble.Metrics, _ *engineEvents) float64 {
				return float64(m.Compact.EstimatedDebt)
			}),
		gauge("compactions_running", "Number of running compactions.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Compact.NumInProgress)
		}),
		counter("compactions_total", "Completed compactions.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Compact.Count)
		}),
		counter("flushes_total", "Completed memtable flushes.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Flush.Count)
		}),
		counter("ingests_total", "Ingestions of sstables, one per restore.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.Ingest.Count)
		}),
		gauge("cache_bytes", "Bytes in the block cache.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.BlockCache.Size)
		}),
		counter("cache_hits_total", "Block cache hits.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.BlockCache.Hits)
		}),
		counter("cache_misses_total", "Block cache misses. If the miss ratio is high, raise -store.cache-bytes.",
			func(m *pebble.Metrics, _ *engineEvents) float64 {
				return float64(m.BlockCache.Misses)
			}),
		gauge("snapshots", "Open read transactions. They keep the space of deleted rows from being reclaimed.",
			func(m *pebble.Metrics, _ *engineEvents) float64 {
				return float64(m.Snapshots.Count)
			}),
		counter("wal_written_bytes_total", "Bytes written to the write-ahead log.", func(m *pebble.Metrics, _ *engineEvents) float64 {
			return float64(m.WAL.BytesWritten)
		}),
		gauge("stalled", "1 while writes are stalled, flushes or compactions fail, or the disk hangs. AddBlock calls may then hang.",
			func(_ *pebble.Metrics, e *engineEvents) float64 {
				if e.health.reason() != "" {
					return 1
				}
				return 0
			}),
		counter("write_stalls_total", "Write stalls, in which writes waited for a flush or a compaction.", func(_ *pebble.Metrics, e *engineEvents) float64 {
			return float64(e.stalls.Load())
		}),
		counter("write_stall_seconds_total", "Time spent in write stalls, during which AddBlock calls wait. Growth means that the disk is too slow for the load.",
			func(_ *pebble.Metrics, e *engineEvents) float64 {
				return time.Duration(e.stallNanos.Load()).Seconds()
			}),
		counter("slow_disk_total", "Reports of very slow file operations. Growth means that the disk is overloaded or failing.",
			func(_ *pebble.Metrics, e *engineEvents) float64 {
				return float64(e.diskSlow.Load())
			}),
		counter("background_failures_total", "Failed flushes, compactions and checksum checks. If this grows, check the disk and the log.",
			func(_ *pebble.Metrics, e *engineEvents) float64 {
				return float64(e.failures.Load())
			}),
	}}
}

// DiskUsage returns the total size of the store's files. It returns 0 after Close, or if the store is not Pebble.
func (e *Engine) DiskUsage() uint64 {
	if !e.gate.enter() {
		return 0
	}
	defer e.gate.leave()
	if e.pebble == nil {
		return 0
	}
	return e.pebble.Metrics().DiskSpaceUsage()
}

func gauge(name, help string, take func(*pebble.Metrics, *engineEvents) float64) metric {
	return metric{desc: metricDesc(name, help), kind: prometheus.GaugeValue, take: take}
}

func counter(name, help string, take func(*pebble.Metrics, *engineEvents) float64) metric {
	return metric{desc: metricDesc(name, help), kind: prometheus.CounterValue, take: take}
}

func metricDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName("skerry", "kv", name), help, nil, nil)
}

// Describe lists the metrics.
func (c *engineMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		out <- m.desc
	}
}

// Collect reports all metrics from one snapshot of Pebble's statistics.
func (c *engineMetrics) Collect(out chan<- prometheus.Metric) {
	e := c.engine
	if !e.gate.enter() {
		return
	}
	defer e.gate.leave()
	if e.pebble == nil {
		return
	}
	state := e.pebble.Metrics()
	for _, m := range c.metrics {
		out <- prometheus.MustNewConstMetric(m.desc, m.kind, m.take(state, e.events))
	}
}
