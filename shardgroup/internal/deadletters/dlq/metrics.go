package dlq

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

// metrics holds the recovery metrics of a process. Pyroscope's dashboards query the metrics with the prefix pyroscope_metastore_.
type metrics struct {
	*collectors.Set
	registerer prometheus.Registerer

	attempts      *prometheus.CounterVec
	sweeps        *prometheus.CounterVec
	lists         prometheus.Counter
	duration      prometheus.Histogram
	inProgress    prometheus.Gauge
	footers       prometheus.Counter
	deletesFailed prometheus.Counter
}

func newMetrics(r *Recovery, registerer prometheus.Registerer) *metrics {
	set := new(collectors.Set)
	m := &metrics{
		Set: set, registerer: registerer,
		attempts: set.CounterVec("pyroscope_metastore_dlq_recovery_attempts_total",
			"Attempts to recover dead letters, by outcome. Any increase means that segment-writers could not add blocks.", "status"),
		sweeps: set.CounterVec("skerry_dlq_sweeps_total",
			"Dead letter sweeps of groups, by result: complete, stopped (leader change), failed (a directory could not be listed), "+
				"list_failed (the queue could not be listed), no_room (disk full), left_alone (another metastore owns the queue).", "result"),
		lists: set.Counter("skerry_dlq_list_calls_total", "List requests to the object store for dead letters, one per 1,000 names."),
		duration: set.Histogram("skerry_dlq_sweep_duration_seconds",
			"Duration of one group's dead letter sweep, excluding the search for directories.", prometheus.ExponentialBuckets(0.001, 4, 10)),
		inProgress: set.Gauge("skerry_dlq_entries_in_progress", "Dead letters that are being recovered."),
		footers: set.Counter("skerry_dlq_footers_used_total",
			"Unreadable dead letters that were recovered using the copy of the metadata in the block's object."),
		deletesFailed: set.Counter("skerry_dlq_failed_deletes_total",
			"Dead letters that were recovered, but not deleted. If this counter grows, check the node's permission to delete objects."),
	}
	for _, o := range outcomes {
		m.attempts.WithLabelValues(string(o))
	}
	for _, result := range []string{"complete", "stopped", "failed", "list_failed", "no_room", "left_alone"} {
		m.sweeps.WithLabelValues(result)
	}
	set.GaugeFunc("skerry_dlq_pending_entries",
		"Dead letters left after the last sweep, in the groups that the node leads. If above 0 for minutes, run skerry dlq list.",
		func() float64 { return float64(r.Pending()) })
	set.GaugeFunc("skerry_dlq_oldest_entry_age_seconds",
		"Age of the oldest dead letter in the groups that the node leads, or 0. Queries miss the profiles of dead letters; run skerry dlq list.",
		func() float64 { return r.oldestAge().Seconds() })
	return m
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

// oldestAge returns the age of the oldest dead letter in any group that this process leads.
func (r *Recovery) oldestAge() time.Duration {
	var age time.Duration
	for _, l := range r.all() {
		if _, _, oldest, _ := l.state(); !oldest.IsZero() {
			age = max(age, r.options.Now().Sub(oldest))
		}
	}
	return age
}
