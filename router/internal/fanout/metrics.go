package fanout

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

type fanoutMetrics struct {
	*collectors.Set
	attempts, spent, overloaded, hedges, received *prometheus.CounterVec
}

func newFanoutMetrics() *fanoutMetrics {
	set := new(collectors.Set)
	return &fanoutMetrics{
		Set: set,
		attempts: set.CounterVec("skerry_router_attempts_total",
			"Calls to nodes, by outcome. Outcomes other than ok make requests slower, but need not fail them.", "call", "outcome"),
		spent: set.CounterVec("skerry_router_gave_up_total",
			"Requests that failed because they ran out of time for retries, or needed a group without quorum. "+
				"An increase means that a group has no leader or is unreachable.", "call"),
		overloaded: set.CounterVec("skerry_router_overloaded_requests_total",
			"Queries refused because all replicas, or the router itself, were overloaded.", "call"),
		received: set.CounterVec("skerry_router_answer_bytes_total",
			"Bytes of blocks and labels received from nodes, by the node's zone. Zones other than the router's mean cross-zone traffic: see -zone.",
			"node_zone"),
		hedges: set.CounterVec("skerry_router_hedges_total",
			"Slow reads that were also sent to a second replica (hedged), by outcome: won (the second replica responded first), "+
				"lost (the first one did), or refused (not sent, because of the rate limit on hedges).", "call", "outcome"),
	}
}

// Collectors returns the metrics of calls to nodes.
func (f *Fanout) Collectors() []prometheus.Collector {
	lost := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_router_lost_groups",
		Help: "Groups in which the router has found no leader for 10 s. Calls that need them fail at once.",
	}, func() float64 { return float64(f.replicas.lostGroups.Load()) })
	return append(f.metrics.Collectors(), f.replicas.suspects, lost)
}

// CountOverload counts a query that was refused because of overload.
func (f *Fanout) CountOverload(name string) { f.metrics.overloaded.WithLabelValues(name).Inc() }
