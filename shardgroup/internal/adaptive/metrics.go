package adaptive

import (
	"strconv"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

// maxSeries limits the series of each per-dataset or per-shard metric. The objects in the bucket always have the full data.
const maxSeries = 20_000

// Metrics holds a node's placement metrics, whether or not the node is the manager. Pyroscope's dashboards query the metrics with the
// prefix pyroscope_.
type Metrics struct {
	*collectors.Set
	updates, pulls, writes, dropped *prometheus.CounterVec

	counters    atomic.Pointer[Counters]
	manager     atomic.Pointer[Manager]
	gauges      map[string]*prometheus.Desc
	limit       *prometheus.Desc
	usage       *prometheus.Desc
	shardUsage  *prometheus.Desc
	nodeCounter *prometheus.Desc
}

// Only the manager exports these gauges.
const (
	gaugeUpdated = "pyroscope_adaptive_placement_rules_last_update_time"
	gaugeRules   = "pyroscope_adaptive_placement_rules"
	gaugeStats   = "pyroscope_adaptive_placement_stats"
	gaugeRates   = "skerry_adaptive_placement_rates"
	gaugeSkewed  = "skerry_adaptive_placement_skewed_datasets"
	gaugeWritten = "skerry_adaptive_placement_last_write_timestamp_seconds"
)

// NewMetrics returns metrics that are not registered yet.
func NewMetrics() *Metrics {
	set := new(collectors.Set)
	vector := func(name, help string, labels ...string) *prometheus.CounterVec {
		return set.CounterVec("skerry_adaptive_placement_"+name+"_total", help, labels...)
	}
	dataset := []string{"tenant", "dataset"}
	m := &Metrics{
		Set: set,
		updates: vector("updates", "Updates of the placement rules, by result: ok, partial (written without some nodes' counts), "+
			"waits (a new placement manager is not writing yet), idle (not written because no blocks are added), failed, superseded (leader change).", "result"),
		pulls:  vector("pulls", "Requests to nodes for their per-dataset byte counters. After failures the rules underestimate the usage.", "result"),
		writes: vector("writes", "Writes of placement rules and statistics. After failures, distributors keep using the old rules.", "object", "result"),
		dropped: vector("dropped", "Input that adaptive placement dropped: segments that arrived minutes late (old), "+
			"or the lightest entries beyond the maximum number of counters on a node (counter), of tracked rates (rate) or of rules (rule).", "what"),
		limit: prometheus.NewDesc("pyroscope_adaptive_placement_dataset_shard_limit",
			"Number of shards over which the placement rules spread a dataset, for the 20,000 heaviest.", append(dataset, "load_balancing"), nil),
		usage: prometheus.NewDesc("pyroscope_adaptive_placement_dataset_shard_usage_bytes_per_second",
			"Bytes per second added to a dataset.", dataset, nil),
		shardUsage: prometheus.NewDesc("pyroscope_adaptive_placement_dataset_shard_usage_per_shard_bytes_per_second",
			"Bytes per second added to a dataset in one shard.", append(dataset, "shard_id", "shard_owner"), nil),
		nodeCounter: prometheus.NewDesc("skerry_adaptive_placement_counters", "Number of counters that this node keeps of the bytes added to datasets.", nil, nil),
		gauges:      map[string]*prometheus.Desc{},
	}
	for name, help := range map[string]string{
		gaugeUpdated: "When placement rules were last computed, in Unix seconds. Only the node that manages placement exports this metric.",
		gaugeRules:   "Number of placement rules. Only the node that manages placement exports this metric.",
		gaugeStats:   "Datasets in the placement statistics. Only the node that manages placement exports this metric.",
		gaugeRates:   "Per-shard ingestion rates that the placement manager tracks.",
		gaugeSkewed:  "Datasets whose load is so uneven across shards that round-robin would suit them better. Only the placement manager exports this metric.",
		gaugeWritten: "When the placement manager last wrote both the rules and the statistics to the bucket, Unix seconds; 0 for never.",
	} {
		m.gauges[name] = prometheus.NewDesc(name, help, nil, nil)
	}
	collectors.Add(set, state{m})
	return m
}

// Watch exports the number of the node's counters as a metric.
func (m *Metrics) Watch(counters *Counters) { m.counters.Store(counters) }

func (m *Metrics) show(manager *Manager) { m.manager.Store(manager) }
func (m *Metrics) hide(manager *Manager) { m.manager.CompareAndSwap(manager, nil) }

// state computes the gauges at scrape time, so that their series disappear when a manager stops.
type state struct{ *Metrics }

func (s state) Describe(descs chan<- *prometheus.Desc) {
	for _, desc := range s.gauges {
		descs <- desc
	}
	for _, desc := range []*prometheus.Desc{s.limit, s.usage, s.shardUsage, s.nodeCounter} {
		descs <- desc
	}
}

func (s state) Collect(metrics chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		// Skip names that are not valid label values.
		if metric, err := prometheus.NewConstMetric(desc, prometheus.GaugeValue, value, labels...); err == nil {
			metrics <- metric
		}
	}
	if counters := s.counters.Load(); counters != nil {
		gauge(s.nodeCounter, float64(counters.Len()))
	}
	m := s.manager.Load()
	if m == nil {
		return
	}
	m.mu.Lock()
	p, wrote := m.published, m.wrote
	m.mu.Unlock()
	gauge(s.gauges[gaugeWritten], float64(wrote)/1e9)
	if p == nil {
		return
	}
	gauge(s.gauges[gaugeUpdated], float64(p.created)/1e9)
	gauge(s.gauges[gaugeRules], float64(len(p.rules.GetDatasets())))
	gauge(s.gauges[gaugeStats], float64(len(p.stats.GetDatasets())))
	gauge(s.gauges[gaugeRates], float64(p.rates))
	gauge(s.gauges[gaugeSkewed], float64(p.skewed()))
	s.datasets(m.options, p, gauge)
}

// datasets exports the per-dataset metrics that the options enable, up to maxSeries series each.
func (s state) datasets(options Options, p *published, gauge func(*prometheus.Desc, float64, ...string)) {
	shards := 0
	for _, r := range p.heaviest() {
		if options.ExportLimits {
			gauge(s.limit, float64(r.rule.GetDatasetShardLimit()), r.tenant, r.name, strconv.Itoa(int(r.rule.GetLoadBalancing())))
		}
		if options.ExportUsage && r.stats >= 0 {
			gauge(s.usage, r.usage, r.tenant, r.name)
		}
		if !options.ExportBreakdown {
			continue
		}
		for _, shard := range p.placed(r).GetShards() {
			if shards < maxSeries {
				shards++
				gauge(s.shardUsage, float64(shard.GetUsage()), r.tenant, r.name, strconv.Itoa(int(shard.GetId())), shard.GetOwner())
			}
		}
	}
}
