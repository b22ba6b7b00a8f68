package result_test

import (
	"testing"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
)

func TestLoadVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		lag             [3]float64
		addMicros       int64
		failed          uint64
		client, machine float64
		target          float64
		want            string
	}{
		"a steady backlog":    {lag: [3]float64{5, 7, 6}, addMicros: 2e6, client: 2, machine: 2, want: "kept up"},
		"a growing backlog":   {lag: [3]float64{1, 2, 3.5}, client: 0.5, machine: 2, want: "the backlog of level 2 grows"},
		"a slow add":          {addMicros: 21e5, want: "an add took 2.1 s"},
		"failed polls":        {failed: 2, client: 0.5, machine: 0.6, want: "2 calls failed"},
		"a busy neighbour":    {failed: 2, client: 0.5, target: 1, machine: 2, want: "2 calls failed; other processes took 0.50 CPUs"},
		"a busy client":       {failed: 2, client: 1.9, machine: 8, want: "2 calls failed; the client was the limit"},
		"a dominating client": {failed: 2, client: 1.1, machine: 1.9, want: "2 calls failed; the client was the limit"},
	} {
		l := result.Load{Seconds: 60, TargetCPUs: c.target, ClientCPUs: c.client, MachineCPUs: c.machine, UsableCPUs: 2}
		l.Levels[2].Lag = c.lag
		var adds, polls result.Run
		adds.Latency.Quantiles = []pace.Quantile{{Share: 1, Micros: c.addMicros}}
		polls.Failed = c.failed
		if l.Judge(adds, polls, result.Run{}); l.Verdict() != c.want {
			t.Errorf("%s: got %q, want %q", name, l.Verdict(), c.want)
		}
	}
}

func TestHighestLoad(t *testing.T) {
	f := result.File{Loads: []result.Load{
		{Target: "a", Rate: 1, Missed: "noise"}, {Target: "a", Rate: 2}, {Target: "b", Rate: 3}, {Target: "a", Rate: 3, Missed: "slow"},
	}}
	if rate, misses := f.HighestLoad("a"); rate != 2 || misses != 1 {
		t.Errorf("got the rate %g and %d misses", rate, misses)
	}
}
