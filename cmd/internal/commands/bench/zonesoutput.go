package bench

import (
	"io"
	"slices"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
)

// writeZones prints each target's medians, and the median of its ratios to the first target in the same repetition.
// A p99 is that of all repetitions together, because one has few polls and page loads.
func writeZones(w io.Writer, f *result.File) error {
	if len(f.Steps) == 0 || f.Steps[0].Details[sentByNodes] == 0 {
		return nil
	}
	type key struct{ figure, target string }
	var figures []string
	samples := map[key][]float64{}
	note := func(figure, target string, value float64) {
		if !slices.Contains(figures, figure) {
			figures = append(figures, figure)
		}
		samples[key{figure, target}] = append(samples[key{figure, target}], value)
	}
	for _, s := range f.Steps {
		note("CPU of the nodes, % of one", s.Target, 100*s.CPUSeconds/s.Seconds)
		note("sent by the nodes, KB/s", s.Target, float64(s.Details[sentByNodes])/1000/s.Seconds)
		note("of that between nodes, KB/s", s.Target, float64(s.Details[betweenNodes])/1000/s.Seconds)
	}
	latencies := map[key]*hdrhistogram.Histogram{}
	for _, r := range f.Runs {
		note(r.Scenario+", per second", r.Target, r.Throughput)
		note(r.Scenario+" p50, ms", r.Target, float64(r.Latency.At(0.5))/1000)
		all, err := hdrhistogram.Decode([]byte(r.Latency.HDR))
		if err != nil {
			return err
		}
		p99 := key{r.Scenario + " p99, ms", r.Target}
		if earlier := latencies[p99]; earlier != nil {
			all.Merge(earlier)
		}
		latencies[p99] = all
		if all.TotalCount() >= 100 {
			delete(samples, p99)
			note(p99.figure, r.Target, float64(all.ValueAtPercentile(99))/1000)
		}
	}
	table := output.NewGrid("MEDIAN OF", "TARGET", "VALUE", "RATIO", "LEAST", "MOST")
	for _, figure := range figures {
		first := samples[key{figure, f.Targets[0].Name}]
		for _, target := range f.Targets {
			values := samples[key{figure, target.Name}]
			var ratios []float64
			for i := range min(len(first), len(values)) {
				ratios = append(ratios, values[i]/first[i])
			}
			if len(ratios) > 0 && !slices.Contains(first, 0) {
				table.Row(figure, target.Name, benchNumber(result.Median(values).Estimate), benchNumber(result.Median(ratios).Estimate),
					benchNumber(slices.Min(ratios)), benchNumber(slices.Max(ratios)))
			}
		}
	}
	return writeBelow(w, table)
}
