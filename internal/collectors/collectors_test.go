package collectors

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAllOrNone(t *testing.T) {
	free, taken := prometheus.NewGauge(prometheus.GaugeOpts{Name: "free"}), prometheus.NewGauge(prometheus.GaugeOpts{Name: "taken"})
	registry := prometheus.NewRegistry()
	registry.MustRegister(taken)
	if Register(registry, free, taken) == nil {
		t.Fatal("registered a collector twice")
	}
	if left, err := registry.Gather(); err != nil || len(left) != 1 || left[0].GetName() != "taken" {
		t.Fatalf("after the refusal: got %v, %v; want only the earlier collector", left, err)
	}
	Unregister(registry, taken)
	if err := Register(registry, free, taken); err != nil {
		t.Error(err)
	}
}
