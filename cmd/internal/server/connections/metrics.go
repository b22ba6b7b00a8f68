package connections

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

// Metrics holds the metrics that all listeners of a process share.
type Metrics struct {
	open, most         *prometheus.GaugeVec
	turnedAway, closed *prometheus.CounterVec
}

// NewMetrics registers the metrics.
func NewMetrics(registerer prometheus.Registerer) (*Metrics, error) {
	var set collectors.Set
	m := &Metrics{
		open: set.GaugeVec("skerry_connections_open",
			"Open incoming connections, by port. When the number nears skerry_connections_max, idle connections are closed.", "port"),
		most: set.GaugeVec("skerry_connections_max", "Limit of incoming connections, by port.", "port"),
		turnedAway: set.CounterVec("skerry_connections_turned_away_total",
			"Connections refused because the port was at its limit. If this increases, "+
				"raise the limit of open files, or -limits.max-connections.", "port"),
		closed: set.CounterVec("skerry_connections_displaced_total",
			"Idle connections closed to make room because the port was at its limit. An increase means that a client leaks connections.", "port"),
	}
	return m, set.Register(registerer)
}
