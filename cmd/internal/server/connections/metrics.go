package connections

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics holds the metrics that all listeners of a process share.
type Metrics struct {
	open, most         *prometheus.GaugeVec
	turnedAway, closed *prometheus.CounterVec
}

// NewMetrics registers the metrics.
func NewMetrics(registerer prometheus.Registerer) (*Metrics, error) {
	port := []string{"port"}
	m := &Metrics{
		open: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_connections_open",
			Help: "Open incoming connections, by port. When the number nears skerry_connections_max, idle connections are closed.",
		}, port),
		most: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_connections_max", Help: "Limit of incoming connections, by port.",
		}, port),
		turnedAway: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_connections_turned_away_total", Help: "Connections refused because the port was at its limit. If this increases, " +
				"raise the limit of open files, or -limits.max-connections.",
		}, port),
		closed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_connections_displaced_total",
			Help: "Idle connections closed to make room because the port was at its limit. An increase means that a client leaks connections.",
		}, port),
	}
	var err error
	for _, c := range []prometheus.Collector{m.open, m.most, m.turnedAway, m.closed} {
		err = errors.Join(err, registerer.Register(c))
	}
	return m, err
}
