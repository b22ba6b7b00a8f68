package fanout

import "github.com/prometheus/client_golang/prometheus"

type fanoutMetrics struct {
	attempts, spent, overloaded, hedges, received *prometheus.CounterVec
}

func newFanoutMetrics() *fanoutMetrics {
	return &fanoutMetrics{
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_attempts_total",
			Help: "Calls to nodes, by outcome. Outcomes other than ok make requests slower, but need not fail them.",
		}, []string{"call", "outcome"}),
		spent: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_gave_up_total",
			Help: "Requests that failed because they ran out of time for retries, or needed a group without quorum. " +
				"An increase means that a group has no leader or is unreachable.",
		}, []string{"call"}),
		overloaded: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_overloaded_requests_total",
			Help: "Queries refused because all replicas, or the router itself, were overloaded.",
		}, []string{"call"}),
		received: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_answer_bytes_total",
			Help: "Bytes of blocks and labels received from nodes, by the node's zone. Zones other than the router's mean cross-zone traffic: see -zone.",
		}, []string{"node_zone"}),
		hedges: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_hedges_total",
			Help: "Slow reads that were also sent to a second replica (hedged), by outcome: won (the second replica responded first), " +
				"lost (the first one did), or refused (not sent, because of the rate limit on hedges).",
		}, []string{"call", "outcome"}),
	}
}

// Collectors returns the metrics of calls to nodes.
func (f *Fanout) Collectors() []prometheus.Collector {
	m := f.metrics
	lost := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_router_lost_groups",
		Help: "Groups in which the router has found no leader for 10 s. Calls that need them fail at once.",
	}, func() float64 { return float64(f.replicas.lostGroups.Load()) })
	return []prometheus.Collector{m.attempts, m.spent, m.overloaded, m.hedges, m.received, f.replicas.suspects, lost}
}

// CountOverload counts a query that was refused because of overload.
func (f *Fanout) CountOverload(name string) { f.metrics.overloaded.WithLabelValues(name).Inc() }
