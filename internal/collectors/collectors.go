// Package collectors registers the metrics of a component as a whole, so that a component that failed to start can be started again.
package collectors

import "github.com/prometheus/client_golang/prometheus"

// Register registers all collectors, or none if one of them is refused. It does nothing if registerer is nil.
func Register(registerer prometheus.Registerer, all ...prometheus.Collector) error {
	if registerer == nil {
		return nil
	}
	for i, collector := range all {
		if err := registerer.Register(collector); err != nil {
			Unregister(registerer, all[:i]...)
			return err
		}
	}
	return nil
}

// Unregister undoes Register.
func Unregister(registerer prometheus.Registerer, all ...prometheus.Collector) {
	if registerer == nil {
		return
	}
	for _, collector := range all {
		registerer.Unregister(collector)
	}
}
