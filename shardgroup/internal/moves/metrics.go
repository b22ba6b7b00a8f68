package moves

import (
	"github.com/prometheus/client_golang/prometheus"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// metrics counts the rows and bytes that range moves copy.
type metrics struct {
	rows, bytes prometheus.Counter
	rest        prometheus.Gauge
}

func newMetrics() *metrics {
	return &metrics{
		rows: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_moves_copied_rows_total", Help: "Rows sent to other groups, of ranges that move there; some more than once, since they changed.",
		}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_moves_copied_bytes_total", Help: "Bytes sent to other groups, of ranges that move there. None for minutes while a move runs: see skerry operations.",
		}),
		rest: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_moves_rest_ratio",
			Help: "How many times as long as they work the node has moves of ranges rest. " +
				"It rises up to 9 while they make its adds or queries slower; 0 without clients.",
		}),
	}
}

func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.rows, m.bytes, m.rest}
}

// went counts the data that one call has copied. If the copy restarted during the call, the count starts from zero.
func (m *metrics) went(before, after *clusterv1.MoveProgress) {
	if after.GetBytes() < before.GetBytes() {
		before = nil
	}
	m.rows.Add(float64(after.GetRows() - before.GetRows()))
	m.bytes.Add(float64(after.GetBytes() - before.GetBytes()))
}
