package fanout

import "github.com/prometheus/client_golang/prometheus"

// fanoutMetrics count calls to nodes.
type fanoutMetrics struct {
	attempts, spent, overloaded, hedges, received *prometheus.CounterVec
}

func newFanoutMetrics() *fanoutMetrics {
	return &fanoutMetrics{
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_attempts_total",
			Help: "Calls to nodes, by how they ended. Other outcomes than ok make requests slower, but need not fail them.",
		}, []string{"call", "outcome"}),
		spent: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_gave_up_total",
			Help: "Requests that failed because their retry budget was spent. Growth: a group has no leader, or cannot be reached.",
		}, []string{"call"}),
		overloaded: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_overloaded_requests_total",
			Help: "Queries refused because no replica, or the router itself, had room for their responses. Repeats within 3 s are refused at once.",
		}, []string{"call"}),
		received: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_answer_bytes_total",
			Help: "Bytes of blocks and labels that nodes answered, by their zone. Those of other zones than the router's have crossed zones: see -zone.",
		}, []string{"node_zone"}),
		hedges: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_hedges_total",
			Help: "Slow calls for which another replica was asked, too: won, it answered first; lost; or refused, there were too many.",
		}, []string{"call", "outcome"}),
	}
}

// Collectors returns the metrics of calls to nodes.
func (f *Fanout) Collectors() []prometheus.Collector {
	m := f.metrics
	return []prometheus.Collector{m.attempts, m.spent, m.overloaded, m.hedges, m.received, f.replicas.suspects}
}

// CountOverload counts a query that was refused because of overload.
func (f *Fanout) CountOverload(name string) { f.metrics.overloaded.WithLabelValues(name).Inc() }
