package result_test

import (
	"reflect"
	"testing"

	"github.com/skerrydb/skerry/bench/result"
)

func TestScalingsAreMediansAndRatios(t *testing.T) {
	run := func(load, target string, rate, busiest float64, jobs ...uint64) result.Capacity {
		return result.Capacity{Load: load, Target: target, Utilization: result.Utilization{Rate: rate, BusiestCPUs: busiest}, Jobs: jobs}
	}
	got := result.Scalings([]result.Capacity{
		run("adds", "3 nodes", 100, 1), run("mix", "3 nodes", 10, 1, 5, 1), run("adds", "9 nodes", 500, 2),
		run("adds", "3 nodes", 900, 4), run("mix", "3 nodes", 30, 2, 4, 1), run("adds", "9 nodes", 700, 14),
		run("adds", "3 nodes", 200, 9),
	})
	want := []result.Scaling{
		{Load: "adds", Target: "3 nodes", Runs: 3, Utilization: result.Utilization{Rate: 200, BusiestCPUs: 4}, Least: 100, Most: 900, Ratio: 1, RatioByCPU: 1},
		{Load: "adds", Target: "9 nodes", Runs: 2, Utilization: result.Utilization{Rate: 600, BusiestCPUs: 8}, Least: 500, Most: 700, Ratio: 3, RatioByCPU: 1.5},
		{Load: "mix", Target: "3 nodes", Runs: 2, Utilization: result.Utilization{Rate: 20, BusiestCPUs: 1.5}, Least: 10, Most: 30, Ratio: 1, RatioByCPU: 1, Jobs: []uint64{9, 2}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestScalingsCountTheFailuresOfAllRuns(t *testing.T) {
	got := result.Scalings([]result.Capacity{
		{CallCounts: result.CallCounts{Calls: 10}}, {CallCounts: result.CallCounts{Calls: 20, Failed: 3}}, {CallCounts: result.CallCounts{Calls: 30}},
	})
	if want := (result.CallCounts{Calls: 60, Failed: 3}); got[0].CallCounts != want {
		t.Errorf("got %+v, want %+v", got[0].CallCounts, want)
	}
}
