package collectors

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAllOrNone(t *testing.T) {
	var earlier, set Set
	set.Gauge("free", "")
	taken := Add(&set, earlier.Gauge("taken", ""))
	registry := prometheus.NewRegistry()
	registry.MustRegister(taken)
	if set.Register(registry) == nil {
		t.Fatal("registered a collector twice")
	}
	if left, err := registry.Gather(); err != nil || len(left) != 1 || left[0].GetName() != "taken" {
		t.Fatalf("after the refusal: got %v, %v; want only the earlier collector", left, err)
	}
	earlier.Unregister(registry)
	if err := set.Register(registry); err != nil {
		t.Error(err)
	}
}
