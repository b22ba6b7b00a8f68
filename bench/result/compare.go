package result

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
)

// Side holds the results of one measured metastore (a target) from one result file. A comparison has one Side for each such pair.
type Side struct {
	Name string
	File *File
	// Target is the target's name in the file.
	Target string
}

// Sides returns a side for each target in the files, named after the file's path.
func Sides(paths []string, files []*File) []Side {
	var sides []Side
	for at, f := range files {
		base := strings.TrimSuffix(filepath.Base(paths[at]), ".json")
		for _, target := range f.Targets {
			name := base
			if len(f.Targets) > 1 {
				name += ":" + target.Name
			}
			sides = append(sides, Side{name, f, target.Name})
		}
	}
	return sides
}

// Key identifies comparable runs: only runs with equal keys are compared.
type Key struct {
	Scenario string
	Callers  int
	Rate     float64
}

// String formats the key for display.
func (k Key) String() string {
	if k.Rate > 0 {
		return fmt.Sprintf("%s, %g/s", k.Scenario, k.Rate)
	}
	return fmt.Sprintf("%s, %d callers", k.Scenario, k.Callers)
}

// Runs returns the side's runs, grouped by key.
func (s *Side) Runs() map[Key][]Run {
	all := map[Key][]Run{}
	for _, r := range s.File.Runs {
		if r.Target == s.Target {
			k := Key{r.Scenario, r.Callers, r.Rate}
			all[k] = append(all[k], r)
		}
	}
	return all
}

// Keys returns the keys of all sides, in order of first appearance.
func Keys(sides []Side) []Key {
	var keys []Key
	for _, s := range sides {
		for _, r := range s.File.Runs {
			if k := (Key{r.Scenario, r.Callers, r.Rate}); r.Target == s.Target && !slices.Contains(keys, k) {
				keys = append(keys, k)
			}
		}
	}
	return keys
}

// Metric is a figure that is calculated from a run, such as its throughput.
type Metric struct {
	Name, Unit string
	// Of returns the metric's value, or NaN if the run has too few samples.
	Of func(*Run) float64
}

// Metrics returns the metrics that comparisons show.
func Metrics() []Metric {
	quantile := func(share float64) func(*Run) float64 {
		return func(r *Run) float64 {
			if !r.Latency.Tells(share) {
				return math.NaN()
			}
			return float64(r.Latency.At(share)) / 1000
		}
	}
	return []Metric{
		{"throughput", "/s", func(r *Run) float64 { return r.Throughput }},
		{"p50", "ms", quantile(0.5)}, {"p99", "ms", quantile(0.99)}, {"p99.9", "ms", quantile(0.999)},
	}
}

// HasCPU reports whether the target's CPU time was measured for the run.
func (r Run) HasCPU() bool { return r.CPUSecondsPerAnswer > 0 }

// cpuMetric is compared only for the scenarios that measure it.
var cpuMetric = Metric{"cpu", "ms", func(r *Run) float64 {
	if !r.HasCPU() {
		return math.NaN()
	}
	return 1000 * r.CPUSecondsPerAnswer
}}

// Row compares one metric of one scenario. For each Side it holds the median, and the ratio to the first Side.
type Row struct {
	Key    Key
	Metric Metric
	Cells  []Cell
}

// Cell holds the values of one Side in a Row. Repetitions is 0 if the Side has no runs of the row's scenario.
type Cell struct {
	Repetitions int
	Median      Interval
	// Ratio is relative to the first side. It has no meaning for the first side itself.
	Ratio Interval
	// Failed counts failed, unsent and wrong calls.
	Failed uint64
}

// Compare returns a row for each scenario and metric. It rejects files with different workloads, because their ratios would be
// meaningless.
func Compare(sides []Side) ([]Row, error) {
	for _, s := range sides[min(1, len(sides)):] {
		a, b := sides[0].File.Workload, s.File.Workload
		if a.Shape != b.Shape || a.Tenants != b.Tenants || a.Shards != b.Shards {
			return nil, fmt.Errorf("%s has %s blocks of %d tenants in %d shards, but %s has %s blocks of %d tenants in %d shards: they are not comparable",
				sides[0].Name, a.Shape, a.Tenants, a.Shards, s.Name, b.Shape, b.Tenants, b.Shards)
		}
		if a.TenantShards != b.TenantShards {
			return nil, fmt.Errorf("%s was run with -tenant-shards %d, but %s was run with %d: they are not comparable",
				sides[0].Name, a.TenantShards, s.Name, b.TenantShards)
		}
		if a.LargeTenant != b.LargeTenant {
			return nil, fmt.Errorf("-large-tenant is %g in %s, but %g in %s: they are not comparable", a.LargeTenant, sides[0].Name, b.LargeTenant, s.Name)
		}
	}
	bySide := make([]map[Key][]Run, len(sides))
	for i := range sides {
		bySide[i] = sides[i].Runs()
	}
	var rows []Row
	for _, key := range Keys(sides) {
		metrics := Metrics()
		if slices.ContainsFunc(bySide, func(runs map[Key][]Run) bool { return slices.ContainsFunc(runs[key], Run.HasCPU) }) {
			metrics = slices.Insert(metrics, 0, cpuMetric)
		}
		for _, metric := range metrics {
			row := Row{Key: key, Metric: metric}
			var first []float64
			for i := range sides {
				sample, failed := values(bySide[i][key], metric)
				if i == 0 {
					first = sample
				}
				cell := Cell{Repetitions: len(sample), Median: Median(sample), Ratio: Ratio(first, sample), Failed: failed}
				row.Cells = append(row.Cells, cell)
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// Warnings lists the conditions that make the ratios less reliable, such as a busy machine or different seeds.
func Warnings(sides []Side) []string {
	var all []string
	first := sides[0].File
	for i, s := range sides {
		f := s.File
		if m := f.Machine; m.Load > float64(m.CPUs) {
			all = append(all, fmt.Sprintf("%s: the machine was busy with other work when the run started: load average %.1f on %d CPUs", s.Name, m.Load, m.CPUs))
		}
		if i == 0 || f == first {
			continue
		}
		if a, b := first.Workload, f.Workload; a.Blocks != b.Blocks || a.Days != b.Days {
			all = append(all, fmt.Sprintf("%s has %d blocks over %g days, but %s has %d blocks over %g days: the ratios also reflect the difference in size",
				sides[0].Name, a.Blocks, a.Days, s.Name, b.Blocks, b.Days))
		} else if a.Seed != b.Seed {
			all = append(all, fmt.Sprintf("%s has a different seed than %s: their queries and responses differ", s.Name, sides[0].Name))
		}
		if a, b := first.Machine, f.Machine; a.Host != b.Host || a.CPU != b.CPU || a.CPUs != b.CPUs {
			all = append(all, fmt.Sprintf("%s was measured on a different machine than %s", s.Name, sides[0].Name))
		}
	}
	return slices.Compact(all)
}

// values returns the metric's value for each run that has enough samples, sorted. It also returns the number of calls, over all runs,
// that failed, were not sent or got a wrong response.
func values(runs []Run, metric Metric) (sample []float64, failed uint64) {
	for i := range runs {
		failed += runs[i].Failed + runs[i].Unsent + runs[i].Wrong
		if value := metric.Of(&runs[i]); runs[i].Answered > 0 && !math.IsNaN(value) {
			sample = append(sample, value)
		}
	}
	slices.SortFunc(sample, cmp.Compare[float64])
	return sample, failed
}
