package result

import (
	"cmp"
	"slices"
)

// Capacity is the highest rate that a cluster reached with one kind of load, in one run.
type Capacity struct {
	Load       string `json:"load"`
	Target     string `json:"target"`
	Nodes      int    `json:"nodes"`
	Repetition int    `json:"repetition"`
	Utilization
	// Jobs counts the compaction jobs that were completed during the run, by level.
	Jobs []uint64 `json:"jobs,omitempty"`
	// StreamGroups is the number of groups with streams that the cluster chose.
	StreamGroups int `json:"stream_groups,omitempty"`
	CallCounts
}

// CallCounts says how many calls a load made, and how many of them failed.
type CallCounts struct {
	Calls  uint64 `json:"calls"`
	Failed uint64 `json:"failed"`
}

// Utilization is a rate of operations, and the number of CPU cores that were busy at that rate.
type Utilization struct {
	Rate float64 `json:"per_second"`
	// These are the CPU cores used by all nodes together, by the busiest node, by the least busy node, and by the benchmark itself.
	AllCPUs     float64 `json:"all_nodes_cpus"`
	BusiestCPUs float64 `json:"busiest_node_cpus"`
	IdlestCPUs  float64 `json:"idlest_node_cpus"`
	ClientCPUs  float64 `json:"client_cpus"`
}

// Scaling holds the medians of all runs of one target with one kind of load.
type Scaling struct {
	Load   string `json:"load"`
	Target string `json:"target"`
	Runs   int    `json:"runs"`
	Utilization
	// The lowest and the highest rate among the runs.
	Least float64 `json:"least_per_second"`
	Most  float64 `json:"most_per_second"`
	// Ratio is this target's rate divided by the first target's rate.
	Ratio float64 `json:"ratio"`
	// RatioByCPU is like Ratio, but for the rates divided by the CPU usage of the busiest node.
	RatioByCPU float64 `json:"ratio_by_cpu,omitempty"`
	// Jobs counts the compaction jobs of all runs together, by level.
	Jobs []uint64 `json:"jobs,omitempty"`
	// StreamGroups lists the number of groups with streams in each run.
	StreamGroups []int `json:"stream_groups,omitempty"`
	// The calls are those of all runs together, because a median would hide the failures of one run.
	CallCounts
}

// Scalings summarizes runs by load and target. Loads and targets are ordered by their first run.
func Scalings(runs []Capacity) []Scaling {
	var loads, targets []string
	for _, run := range runs {
		if !slices.Contains(loads, run.Load) {
			loads = append(loads, run.Load)
		}
		if !slices.Contains(targets, run.Target) {
			targets = append(targets, run.Target)
		}
	}
	var all []Scaling
	for _, load := range loads {
		base, baseByCPU := 0.0, 0.0
		for _, target := range targets {
			same := slices.DeleteFunc(slices.Clone(runs), func(run Capacity) bool { return run.Load != load || run.Target != target })
			if len(same) == 0 {
				continue
			}
			s := scalingOf(same)
			base = cmp.Or(base, s.Rate)
			if base > 0 {
				s.Ratio = s.Rate / base
			}
			if s.Rate > 0 && s.BusiestCPUs > 0 {
				baseByCPU = cmp.Or(baseByCPU, s.Rate/s.BusiestCPUs)
				s.RatioByCPU = s.Rate / s.BusiestCPUs / baseByCPU
			}
			all = append(all, s)
		}
	}
	return all
}

func scalingOf(runs []Capacity) Scaling {
	sorted := func(of func(Capacity) float64) []float64 {
		var values []float64
		for _, run := range runs {
			values = append(values, of(run))
		}
		slices.Sort(values)
		return values
	}
	rates := sorted(func(c Capacity) float64 { return c.Rate })
	s := Scaling{Load: runs[0].Load, Target: runs[0].Target, Runs: len(runs), Least: rates[0], Most: rates[len(rates)-1]}
	s.Utilization = Utilization{
		Rate:        middle(rates),
		AllCPUs:     middle(sorted(func(c Capacity) float64 { return c.AllCPUs })),
		BusiestCPUs: middle(sorted(func(c Capacity) float64 { return c.BusiestCPUs })),
		IdlestCPUs:  middle(sorted(func(c Capacity) float64 { return c.IdlestCPUs })),
		ClientCPUs:  middle(sorted(func(c Capacity) float64 { return c.ClientCPUs })),
	}
	for _, run := range runs {
		if run.StreamGroups > 0 {
			s.StreamGroups = append(s.StreamGroups, run.StreamGroups)
		}
		s.Calls += run.Calls
		s.Failed += run.Failed
		for level, jobs := range run.Jobs {
			if level == len(s.Jobs) {
				s.Jobs = append(s.Jobs, 0)
			}
			s.Jobs[level] += jobs
		}
	}
	return s
}
