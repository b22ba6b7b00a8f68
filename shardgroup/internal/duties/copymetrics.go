package duties

import (
	"github.com/prometheus/client_golang/prometheus"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// copyMetrics count what is copied of ranges that move to other groups.
type copyMetrics struct{ rows, bytes prometheus.Counter }

func newCopyMetrics() *copyMetrics {
	return &copyMetrics{
		rows: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_moves_copied_rows_total", Help: "Rows sent to other groups, of ranges that move there; some more than once, since they changed.",
		}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_moves_copied_bytes_total", Help: "Bytes sent to other groups, of ranges that move there. None for minutes while a move runs: see skerry operations.",
		}),
	}
}

func (m *copyMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.rows, m.bytes}
}

// went counts what a call has copied. A copy that began anew counts from there.
func (m *copyMetrics) went(before, after *clusterv1.MoveProgress) {
	if after.GetBytes() < before.GetBytes() {
		before = nil
	}
	m.rows.Add(float64(after.GetRows() - before.GetRows()))
	m.bytes.Add(float64(after.GetBytes() - before.GetBytes()))
}
