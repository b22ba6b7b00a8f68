package kv

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/prometheus/client_golang/prometheus"
)

type engineMetrics struct{ engine *Engine }

// Metrics returns a collector of the engine's disk, memory, cache, compaction and stall metrics. It may be registered once per
// registry. It collects nothing after Close, or if the store is not Pebble.
func (e *Engine) Metrics() prometheus.Collector { return engineMetrics{e} }

// readMetrics returns all metrics with their current values.
func readMetrics(m *pebble.Metrics, e *engineEvents) []prometheus.Metric {
	stalled := 0.0
	if e.health.reason() != "" {
		stalled = 1
	}
	var written uint64
	for _, level := range m.Levels {
		written += level.TableBytesFlushed + level.TableBytesCompacted
	}
	return []prometheus.Metric{
		gauge("disk_usage_bytes", "Total size of the store's files.", float64(m.DiskSpaceUsage())),
		gauge("memtable_bytes", "Total size of the memtables.", float64(m.MemTable.Size)),
		gauge("memtables", "Number of memtables.", float64(m.MemTable.Count)),
		gauge("tables", "Number of sstables on disk.", float64(m.Total().TablesCount)),
		gauge("l0_files", "Number of sstables in level 0.", float64(m.Levels[0].TablesCount)),
		gauge("l0_sublevels", "Number of sublevels in level 0. Writes stall if there are too many.", float64(m.Levels[0].Sublevels)),
		gauge("read_amplification", "Number of sstables that a read may have to search. Above 20, compaction is behind and reads are slow.",
			float64(m.ReadAmp())),
		gauge("compaction_debt_bytes", "Estimated bytes still to be compacted. Steady growth means that the disk or the CPU cannot keep up.",
			float64(m.Compact.EstimatedDebt)),
		gauge("compactions_running", "Number of running compactions.", float64(m.Compact.NumInProgress)),
		counter("compactions_total", "Completed compactions.", float64(m.Compact.Count)),
		counter("flushes_total", "Completed memtable flushes.", float64(m.Flush.Count)),
		counter("table_written_bytes_total", "Bytes that flushes and compactions have written to sstables, after compression.",
			float64(written)),
		counter("ingests_total", "Ingestions of sstables, one per restore.", float64(m.Ingest.Count)),
		gauge("cache_bytes", "Bytes in the block cache.", float64(m.BlockCache.Size)),
		counter("cache_hits_total", "Block cache hits.", float64(m.BlockCache.Hits)),
		counter("cache_misses_total", "Block cache misses. If the miss ratio is high, raise -store.cache-bytes.", float64(m.BlockCache.Misses)),
		gauge("snapshots", "Open read transactions. They keep the space of deleted rows from being reclaimed.", float64(m.Snapshots.Count)),
		counter("wal_written_bytes_total", "Bytes written to the write-ahead log.", float64(m.WAL.BytesWritten)),
		gauge("stalled", "1 while writes are stalled, flushes or compactions fail, or the disk hangs. AddBlock calls may then hang.", stalled),
		counter("write_stalls_total", "Write stalls, in which writes waited for a flush or a compaction.", float64(e.stalls.Load())),
		counter("write_stall_seconds_total", "Time spent in write stalls, during which AddBlock calls wait. Growth means that the disk is too slow for the load.",
			time.Duration(e.stallNanos.Load()).Seconds()),
		counter("slow_disk_total", "Reports of very slow file operations. Growth means that the disk is overloaded or failing.",
			float64(e.diskSlow.Load())),
		counter("background_failures_total", "Failed flushes, compactions and checksum checks. If this grows, check the disk and the log.",
			float64(e.failures.Load())),
	}
}

// DiskUsage returns the total size of the store's files. It returns 0 after Close, or if the store is not Pebble.
func (e *Engine) DiskUsage() uint64 {
	if !e.gate.enter() {
		return 0
	}
	defer e.gate.leave()
	store, isPebble := e.store.(*pebbleStore)
	if !isPebble {
		return 0
	}
	return store.pebble.Metrics().DiskSpaceUsage()
}

// Written returns the bytes of all commits since the store was opened. It returns 0 if the store is not Pebble.
func (e *Engine) Written() uint64 { return e.written.Load() }

func gauge(name, help string, value float64) prometheus.Metric {
	return prometheus.MustNewConstMetric(prometheus.NewDesc("skerry_kv_"+name, help, nil, nil), prometheus.GaugeValue, value)
}

func counter(name, help string, value float64) prometheus.Metric {
	return prometheus.MustNewConstMetric(prometheus.NewDesc("skerry_kv_"+name, help, nil, nil), prometheus.CounterValue, value)
}

// Describe lists the metrics.
func (engineMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, m := range readMetrics(new(pebble.Metrics), new(engineEvents)) {
		out <- m.Desc()
	}
}

// Collect reports all metrics from one snapshot of Pebble's statistics.
func (c engineMetrics) Collect(out chan<- prometheus.Metric) {
	e := c.engine
	if !e.gate.enter() {
		return
	}
	defer e.gate.leave()
	store, isPebble := e.store.(*pebbleStore)
	if !isPebble {
		return
	}
	for _, m := range readMetrics(store.pebble.Metrics(), e.events) {
		out <- m
	}
}
