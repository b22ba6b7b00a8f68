package shardgroup

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
)

// A wrong clock shows in the metrics and in the error for /readyz, until the clock is corrected.
func TestClockIsToldOf(t *testing.T) {
	var off time.Duration
	n := &Node{clock: &clockWatch{Clock: clock.New(time.Now, func() time.Duration { return off }, func() bool { return false })}}
	registry := prometheus.NewRegistry()
	registry.MustRegister(clockState{n.clock})
	check := func(what string, trusted, ahead float64, fault string) {
		t.Helper()
		families, err := registry.Gather()
		if err != nil || len(families) != 2 {
			t.Fatal(families, err)
		}
		if got := families[0].GetMetric()[0].GetGauge().GetValue(); math.Abs(got-ahead) > clock.Tolerance.Seconds()/2 {
			t.Errorf("%s: %s is %v, want %v", what, families[0].GetName(), got, ahead)
		}
		if got := families[1].GetMetric()[0].GetGauge().GetValue(); got != trusted {
			t.Errorf("%s: %s is %v, want %v", what, families[1].GetName(), got, trusted)
		}
		switch err := n.ClockFault(); {
		case (err == nil) != (fault == ""):
			t.Errorf("%s: the fault is %v", what, err)
		case err != nil && !strings.Contains(err.Error(), fault):
			t.Errorf("%s: %q lacks %q", what, err, fault)
		}
	}
	check("not compared yet", 0, 0, "")
	n.clock.Compare(n.clock.Moment(), &nodev1.ClockReference{Id: 1, Elapsed: 1, Majority: time.Now().UnixNano() - 1})
	check("right", 1, 0, "")
	off = -time.Hour
	check("an hour behind", 0, -3600, "1h0m0s behind the majority of nodes: correct it")
	off = 0
	check("set", 1, 0, "")
	n.clock.Compare(n.clock.Moment(), &nodev1.ClockReference{Id: 1, Elapsed: 1, Split: true})
	check("no majority", 0, 0, "no majority")
}
