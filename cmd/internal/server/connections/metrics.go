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
			Name: "skerry_connections_open", Help: "Connections that others opened, by port. Near skerry_connections_max, idle ones are closed.",
		}, port),
		most: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_connections_max", Help: "Connections that a port takes at a time.",
		}, port),
		turnedAway: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_connections_turned_away_total", Help: "Connections that were closed at once, since all that the port takes were in use. Growth: raise the limit of open files, or -limits.max-connections.",
		}, port),
		closed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_connections_displaced_total", Help: "Idle connections that were closed for new ones, since the port takes no more. Growth: a client leaks connections.",
		}, port),
	}
	var err error
	for _, c := range []prometheus.Collector{m.open, m.most, m.turnedAway, m.closed} {
		err = errors.Join(err, registerer.Register(c))
	}
	return m, err
}
