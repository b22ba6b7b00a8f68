package mirror

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	fullPass, unexplained prometheus.Gauge
	failures, compared    *prometheus.CounterVec
	latency               *prometheus.HistogramVec
}

func newMetrics(registerer prometheus.Registerer, m *Mirror) *metrics {
	with := promauto.With(registerer)
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_mirror_lag_seconds", Help: "Time since the start of the last successful pass over the newest blocks.",
	}, func() float64 { return m.Lag().Seconds() })
	for action, count := range map[string]func(Totals) uint64{
		"added":     func(t Totals) uint64 { return t.Added },
		"forgotten": func(t Totals) uint64 { return t.Forgotten },
		"corrected": func(t Totals) uint64 { return t.Corrected },
		"rejected":  func(t Totals) uint64 { return t.Rejected },
	} {
		with.NewCounterFunc(prometheus.CounterOpts{
			Name: "skerry_mirror_blocks_total", ConstLabels: prometheus.Labels{"action": action},
			Help: "Blocks that the mirror added to the target's index, removed from it or corrected there, and blocks that the target rejected.",
		}, func() float64 { return float64(count(m.Totals())) })
	}
	return &metrics{
		fullPass: with.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_mirror_full_pass_timestamp_seconds", Help: "Start of the last complete pass over all blocks.",
		}),
		unexplained: with.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_mirror_unexplained_blocks",
			Help: "Blocks that the source has lost without a successor and before their expiry. They stay in Skerry until an operator decides.",
		}),
		failures: with.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_mirror_failures_total",
			Help: "Mirror steps that failed and were retried, by step: recent (a pass over the newest blocks), full (a pass over all blocks), " +
				"lease (a renewal of the mirror's lease), compare (a comparison of query results) or placement (a read of the placement rules).",
		}, []string{"step"}),
		compared: with.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_mirror_comparisons_total", Help: "Queries sent to both sides, by outcome: equal, lag, late_data, different.",
		}, []string{"outcome"}),
		latency: with.NewHistogramVec(prometheus.HistogramOpts{
			Name: "skerry_mirror_query_duration_seconds", Help: "Latency of the queries that are compared.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 16),
		}, []string{"side"}),
	}
}
