package shardgroup

import (
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/shardgroup/internal/adaptive"
	"github.com/skerrydb/skerry/shardgroup/internal/controller"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// metrics holds the node's metrics, except those of its features. Names with the prefix pyroscope_metastore_ exist for
// Pyroscope's dashboards. Per-group metrics have Skerry's own names.
type metrics struct {
	registerer prometheus.Registerer
	collectors []prometheus.Collector

	raft *raft.Metrics

	mapVersion prometheus.Gauge
	heartbeats *prometheus.CounterVec
	reporting  prometheus.Gauge
	// misdirected counts calls that were refused because they were addressed to another node, or did not name a target node.
	misdirected *prometheus.CounterVec
	actions     *prometheus.CounterVec
	moves       *prometheus.CounterVec

	adaptive *adaptive.Metrics
	balance  *controller.BalanceMetrics
	health   controller.Health
}

func newMetrics(registerer prometheus.Registerer) *metrics {
	m := &metrics{registerer: registerer, raft: raft.NewMetrics(), adaptive: adaptive.NewMetrics(), balance: controller.NewBalanceMetrics()}
	var set collectors.Set
	m.mapVersion = set.Gauge("skerry_node_map_version",
		"Version of the node's range map. If it lags other nodes for minutes, the node cannot reach the directory group.")
	m.misdirected = set.CounterVec("skerry_node_misdirected_calls_total",
		"Calls that the node refused, by reason: stranger (addressed to another node that had this address before), "+
			"or nameless (the call named no target node).", "reason")
	m.heartbeats = set.CounterVec("skerry_node_heartbeats_total",
		"Heartbeats to the directory group's leader, by result (ok, failed). "+
			"Steady failures mean that the node is cut off or the directory group has no leader.",
		"result")
	m.reporting = set.Gauge("skerry_node_reporting",
		"1 if the directory group's leader accepted the node's last heartbeat. If it is 0 on all nodes, the directory group has no leader.")
	m.actions = set.CounterVec("skerry_controller_steps_total",
		"Steps that the controller ran to bring the cluster to its desired state. If steps keep failing, see skerry operations.",
		"kind", "result")
	m.moves = set.CounterVec("skerry_controller_moves_total", "Range moves that the controller finished, by outcome (moved, given_up).", "outcome")
	collectors.Add(&set, &m.health)
	m.add(slices.Concat(m.raft.Collectors(), set.Collectors(), m.adaptive.Collectors(), m.balance.Collectors())...)
	return m
}

// watchIndexCache adds the metrics of the node's cache.
func (m *metrics) watchIndexCache(cache *statemachine.Cache) {
	m.add(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_index_cache_bytes", Help: "Memory used by cached strings and label sets, limited by -store.index-cache-bytes.",
		}, func() float64 { return float64(cache.Bytes()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "skerry_index_stream_loads_total",
			Help: "Times that a stream's label sets were read from disk to add or remove segments. " +
				"If this grows by more than one per second, raise -store.index-cache-bytes.",
		}, func() float64 { return float64(cache.StreamLoads()) }),
	)
}

// add registers collectors until the node is closed.
func (m *metrics) add(more ...prometheus.Collector) {
	m.registerer.MustRegister(more...)
	m.collectors = append(m.collectors, more...)
}

func (m *metrics) reported(taken bool) {
	result, reporting := "failed", 0.0
	if taken {
		result, reporting = "ok", 1
	}
	m.heartbeats.WithLabelValues(result).Inc()
	m.reporting.Set(reporting)
}

func (m *metrics) unregister() {
	for _, collector := range m.collectors {
		m.registerer.Unregister(collector)
	}
}

// dropGroup deletes the metric series of a replica that has been removed.
func (m *metrics) dropGroup(id uint64) {
	label := prometheus.Labels{"group": strconv.FormatUint(id, 10)}
	for _, collector := range m.collectors {
		if family, ok := collector.(interface{ DeletePartialMatch(prometheus.Labels) int }); ok {
			family.DeletePartialMatch(label)
		}
	}
}
