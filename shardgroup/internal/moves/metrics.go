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
			Name: "skerry_moves_copied_rows_total", Help: "Rows copied to other groups by range moves. Rows that change are copied again.",
		}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_moves_copied_bytes_total", Help: "Bytes copied to other groups by range moves. If flat for minutes during a move, run skerry operations.",
		}),
		rest: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_moves_rest_ratio",
			Help: "How long the node asks range moves to pause, as a multiple of the moves' working time. " +
				"The ratio rises to 9 while moves slow down AddBlock calls or queries, and is 0 without clients.",
		}),
	}
}

func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.rows, m.bytes, m.rest}
}

// went adds to the metrics the data that one call has copied. If the copy restarted during the call, the progress is counted from zero.
func (m *metrics) went(before, after *clusterv1.MoveProgress) {
	if after.GetBytes() < before.GetBytes() {
		before = nil
	}
	m.rows.Add(float64(after.GetRows() - before.GetRows()))
	m.bytes.Add(float64(after.GetBytes() - before.GetBytes()))
}
