package dlq

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics holds the recovery metrics of a process. Pyroscope's dashboards query the metrics with the prefix pyroscope_metastore_.
type metrics struct {
	registerer prometheus.Registerer
	collectors []prometheus.Collector

	attempts      *prometheus.CounterVec
	sweeps        *prometheus.CounterVec
	lists         prometheus.Counter
	duration      prometheus.Histogram
	inProgress    prometheus.Gauge
	footers       prometheus.Counter
	deletesFailed prometheus.Counter
}

func newMetrics(r *Recovery) *metrics {
	m := &metrics{
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pyroscope_metastore_dlq_recovery_attempts_total",
			Help: "Attempts to recover dead letters, by outcome. Any increase means that segment-writers could not add blocks.",
		}, []string{"status"}),
		sweeps: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_dlq_sweeps_total",
			Help: "Dead letter sweeps of groups, by result: complete, stopped (leader change), failed (a folder could not be listed), " +
				"list_failed (the queue could not be listed), no_room (disk full), left_alone (another metastore owns the queue).",
		}, []string{"result"}),
		lists: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_dlq_list_calls_total", Help: "List requests to the object store for dead letters, one per 1,000 names.",
		}),
		duration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "skerry_dlq_sweep_duration_seconds", Help: "Duration of one group's dead letter sweep, excluding the search for folders.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 10),
		}),
		inProgress: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_dlq_entries_in_progress", Help: "Dead letters that are being recovered.",
		}),
		footers: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_dlq_footers_used_total", Help: "Unreadable dead letters that were recovered using the copy of the metadata in the block's object.",
		}),
		deletesFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_dlq_failed_deletes_total",
			Help: "Dead letters that were recovered, but not deleted. If this counter grows, check the node's permission to delete objects.",
		}),
	}
	for _, o := range outcomes {
		m.attempts.WithLabelValues(string(o))
	}
	for _, result := range []string{"complete", "stopped", "failed", "list_failed", "no_room", "left_alone"} {
		m.sweeps.WithLabelValues(result)
	}
	pending := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_dlq_pending_entries",
		Help: "Dead letters left after the last sweep, in the groups that the node leads. If above 0 for minutes, run skerry dlq list.",
	}, func() float64 { return float64(r.Pending()) })
	oldest := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_dlq_oldest_entry_age_seconds",
		Help: "Age of the oldest dead letter in the groups that the node leads, or 0. Queries miss the profiles of dead letters; run skerry dlq list.",
	}, func() float64 { return r.oldestAge().Seconds() })
	m.collectors = []prometheus.Collector{m.attempts, m.sweeps, m.lists, m.duration, m.inProgress, m.footers, m.deletesFailed, pending, oldest}
	return m
}

func (m *metrics) register(registerer prometheus.Registerer) error {
	m.registerer = registerer
	var errs []error
	for _, c := range m.collectors {
		errs = append(errs, registerer.Register(c))
	}
	return errors.Join(errs...)
}

func (m *metrics) unregister() {
	for _, c := range m.collectors {
		m.registerer.Unregister(c)
	}
}

// Pending returns the number of entries that the last sweeps left in the queue.
func (r *Recovery) Pending() uint64 {
	var n uint64
	for _, l := range r.all() {
		last, _, _, _ := l.state()
		n += last.Pending
	}
	return n
}

// oldestAge is the age of the oldest entry.
func (r *Recovery) oldestAge() time.Duration {
	var age time.Duration
	for _, l := range r.all() {
		if _, _, oldest, _ := l.state(); !oldest.IsZero() {
			age = max(age, r.options.Now().Sub(oldest))
		}
	}
	return age
}
