package moves

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

type metrics struct {
	*collectors.Set
	rows, bytes prometheus.Counter
	rest        prometheus.Gauge
}

func newMetrics() *metrics {
	set := new(collectors.Set)
	return &metrics{
		Set:  set,
		rows: set.Counter("skerry_moves_copied_rows_total", "Rows copied to other groups by range moves. Rows that change are copied again."),
		bytes: set.Counter("skerry_moves_copied_bytes_total",
			"Bytes copied to other groups by range moves. If flat for minutes during a move, run skerry operations."),
		rest: set.Gauge("skerry_moves_rest_ratio",
			"How long the node asks range moves to pause, as a multiple of the moves' working time. "+
				"The ratio rises to 9 while moves slow down AddBlock calls or queries, and is 0 without clients."),
	}
}

// went adds to the metrics the data that one call has copied. If the copy restarted during the call, the progress is counted from zero.
func (m *metrics) went(before, after *clusterv1.MoveProgress) {
	if after.GetBytes() < before.GetBytes() {
		before = nil
	}
	m.rows.Add(float64(after.GetRows() - before.GetRows()))
	m.bytes.Add(float64(after.GetBytes() - before.GetBytes()))
}
