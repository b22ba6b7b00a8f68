// Package collectors creates the metrics of a component and registers them as a whole, so that a component that failed to start can
// be started again.
package collectors

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// Set holds the metrics of one component. Each method that creates a metric also adds it to the set. The zero value is an empty set.
type Set struct{ all []prometheus.Collector }

// Add adds a collector to a set, and returns the collector. It is for metrics that need more options than the set's methods take.
func Add[C prometheus.Collector](s *Set, collector C) C {
	s.all = append(s.all, collector)
	return collector
}

func (s *Set) Counter(name, help string) prometheus.Counter {
	return Add(s, prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help}))
}

func (s *Set) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	return Add(s, prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels))
}

func (s *Set) Gauge(name, help string) prometheus.Gauge {
	return Add(s, prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help}))
}

func (s *Set) GaugeVec(name, help string, labels ...string) *prometheus.GaugeVec {
	return Add(s, prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels))
}

func (s *Set) GaugeFunc(name, help string, value func() float64) {
	Add(s, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
}

func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	return Add(s, prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}))
}

func (s *Set) HistogramVec(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	return Add(s, prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels))
}

// Collectors returns the set's collectors. The caller may append to the slice.
func (s *Set) Collectors() []prometheus.Collector { return slices.Clip(s.all) }

// Register registers all collectors, or none if one of them is refused. It does nothing if registerer is nil.
func (s *Set) Register(registerer prometheus.Registerer) error {
	if registerer == nil {
		return nil
	}
	for i, collector := range s.all {
		if err := registerer.Register(collector); err != nil {
			(&Set{s.all[:i]}).Unregister(registerer)
			return err
		}
	}
	return nil
}

// Unregister undoes Register.
func (s *Set) Unregister(registerer prometheus.Registerer) {
	if registerer == nil {
		return
	}
	for _, collector := range s.all {
		registerer.Unregister(collector)
	}
}
