package result_test

import (
	"testing"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
)

func TestEffects(t *testing.T) {
	run := func(scenario, beside, target string, rate float64) result.Run {
		r := result.Run{Scenario: scenario, Beside: beside, Target: target, Summary: pace.Summary{Answered: 1, Throughput: rate}}
		if beside != "" {
			r.Baseline = "alone write"
		}
		return r
	}
	var runs []result.Run
	for range 4 {
		runs = append(runs, run("alone write", "", "a", 100), run("mixed tenant-24h", "", "a", 7),
			run("mixed write", "tenant-24h", "a", 50), run("mixed write", "tenants-6h", "a", 80))
	}
	runs = append(runs, run("alone write", "", "b", 10), run("mixed write", "tenant-24h", "b", 9), run("mixed write", "tenant-24h", "c", 9))
	want := []result.Effect{
		{Beside: "tenant-24h", Target: "a", Alone: 100, Mixed: 50, Ratio: 0.5, Low: 0.5, High: 0.5},
		{Beside: "tenants-6h", Target: "a", Alone: 100, Mixed: 80, Ratio: 0.8, Low: 0.8, High: 0.8},
		{Beside: "tenant-24h", Target: "b", Alone: 10, Mixed: 9, Ratio: 0.9}, // one run gives no confidence interval; target c is omitted: it has no baseline
	}
	got := result.Effects(runs)
	if len(got) != len(want) {
		t.Fatalf("%+v", got)
	}
	for i, w := range want {
		g := got[i]
		if g.Scenario != "mixed write" || g.Metric != "throughput" || g.Beside != w.Beside || g.Target != w.Target ||
			!near(g.Alone, w.Alone) || !near(g.Mixed, w.Mixed) || !near(g.Ratio, w.Ratio) || !near(g.Low, w.Low) || !near(g.High, w.High) {
			t.Errorf("%+v, want %+v", g, w)
		}
	}
}
