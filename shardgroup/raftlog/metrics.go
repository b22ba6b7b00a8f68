package raftlog

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	registerer prometheus.Registerer
	all        []prometheus.Collector
	syncs      prometheus.Histogram
	bytes      prometheus.Counter
	avoided    prometheus.Counter
	stalls     prometheus.Counter
	// Metrics of the journal.
	bypassed, moved, unmade prometheus.Counter
	journalBytes            atomic.Int64

	mu sync.Mutex
	db *pebble.DB // nil unless the log is open
}

func newMetrics(registerer prometheus.Registerer) *metrics {
	m := &metrics{
		registerer: registerer,
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "skerry_raft_log_sync_duration_seconds",
			Help:    "Duration of syncs of the Raft log, which all groups share. Each AddBlock call waits for one sync. Above 10 ms the disk is slow.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_written_bytes_total", Help: "Bytes written to the Raft log, before compactions.",
		}),
		avoided: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_syncs_avoided_total", Help: "Writes to the Raft log that needed no sync, because they only advanced commit indexes.",
		}),
		stalls: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_stalls_total",
			Help: "Writes to the Raft log that waited for a flush or compaction. If it grows, the disk is too slow for the load.",
		}),
		bypassed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_journal_bypassed_total",
			Help: "Writes that bypassed the Raft log's journal because they were large, had a snapshot, or no journal file was ready. Such writes are slower.",
		}),
		moved: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_journal_moved_bytes_total",
			Help: "Bytes of live Raft entries rewritten so that their journal file could be reused. It grows fastest while a replica is down.",
		}),
		unmade: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_raft_log_journal_failures_total",
			Help: "Failed attempts to prepare the next journal file. Writes continue without that file. Check the node's log output and the disk.",
		}),
	}
	m.all = []prometheus.Collector{m.syncs, m.bytes, m.avoided, m.stalls, m.bypassed, m.moved, m.unmade, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_raft_log_disk_usage_bytes", Help: "Disk space used by the Raft log. It is bounded, and larger while a replica is down.",
	}, m.diskUsage)}
	return m
}

// register registers the metrics for an open store.
func (m *metrics) register(db *pebble.DB) error {
	m.db = db
	for i, c := range m.all {
		if err := m.registerer.Register(c); err != nil {
			m.all = m.all[:i]
			m.unregister()
			return errors.Join(errors.New("cannot register the metrics of the Raft log"), err)
		}
	}
	return nil
}

// unregister unregisters the metrics. It must be called before the store is closed.
func (m *metrics) unregister() {
	m.mu.Lock()
	m.db = nil
	m.mu.Unlock()
	for _, c := range m.all {
		m.registerer.Unregister(c)
	}
}

func (m *metrics) diskUsage() float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.db == nil {
		return 0
	}
	return float64(m.db.Metrics().DiskSpaceUsage()) + float64(m.journalBytes.Load())
}

func (m *metrics) synced(d time.Duration, bytes int) {
	m.syncs.Observe(d.Seconds())
	m.bytes.Add(float64(bytes))
}
