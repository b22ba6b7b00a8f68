package soak

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

// figure is a quantity that is sampled for each process, such as its memory. It also says how much the quantity may grow in the second
// half of a run.
type figure struct {
	name   string
	unit   float64 // the unit for display
	metric string  // empty if the value does not come from a metric
	// Growth is treated as noise up to share*median + slack, where median is the median of the samples.
	share, slack float64
	// Further growth that is allowed for each block added to the index, and for each minute of run time.
	perBlock, perMinute float64
	// shown marks a figure that is only displayed, not checked.
	shown bool
}

const mib = 1 << 20

var figures = []figure{
	// The allowed growth (slack) leaves room for the Raft log's 16 MiB memtables, which fill and are flushed several times an hour.
	{name: "resident", unit: mib, metric: "process_resident_memory_bytes", share: 0.1, slack: 12 * mib, perBlock: 4 << 10},
	{name: "heap", unit: mib, metric: "go_memstats_heap_inuse_bytes", share: 0.1, slack: 4 * mib, perBlock: 2 << 10},
	{name: "files", unit: 1, metric: "process_open_fds", share: 0.05, slack: 5},
	{name: "goroutines", unit: 1, metric: "go_goroutines", share: 0.05, slack: 10},
	// The allowed growth (slack) leaves room for the per-dataset metrics that the directory's leader exports.
	{name: "metrics", unit: 1 << 10, share: 0.1, slack: 32 << 10},
	{name: "scrape", unit: 1e-3, share: 0.5, slack: 0.05},
	{name: "store", unit: mib, share: 0.1, slack: 4 * mib, perBlock: 4 << 10},
	// The disk figure includes the Raft log, which keeps extra entries for replicas that fall behind.
	{name: "disk", unit: mib, share: 0.1, slack: 24 * mib, perBlock: 4 << 10},
	// Info lines accumulate steadily: a sweep logs one whenever it removes expired blocks or recovers dead letters.
	{name: "info", unit: 1, slack: 20, perMinute: 15},
	{name: "warnings", unit: 1, slack: 5, perMinute: 0.2},
	{name: "errors", unit: 1, slack: 2},
	{name: "blocks", unit: 1, shown: true},
	{name: "cpu", unit: 1, metric: "process_cpu_seconds_total", shown: true},
}

// judge returns a table of the trends in the second half of the run, and the figures that grew too much.
func (s *sampler) judge() (table string, grown []string) {
	var text strings.Builder
	text.WriteString("| process | figure | median | growth | may grow |\n|---|---|---|---|---|\n")
	blocks := slices.IndexFunc(figures, func(f figure) bool { return f.name == "blocks" })
	for _, p := range s.processes {
		half := len(p.at) / 2
		at := p.at[half:]
		if len(at) < samplesLeast {
			grown = append(grown, fmt.Sprintf("%s: %d samples in the second half, want %d: run for longer", p.Name, len(at), samplesLeast))
			continue
		}
		column := func(i int) (values []float64) {
			for _, sample := range p.values[half:] {
				values = append(values, sample[i])
			}
			return values
		}
		more, span := max(0, growth(at, column(blocks))), at[len(at)-1]-at[0]
		for i, f := range figures {
			values := column(i)
			by, middle := growth(at, values), median(values)
			limit := f.share*middle + f.slack + f.perBlock*more + f.perMinute*span.Minutes()
			may := fmt.Sprintf("%.4g", limit/f.unit)
			if f.shown {
				may = ""
			} else if by > limit {
				grown = append(grown, fmt.Sprintf("%s: %s grew by %.4g to about %.4g in %v, while %.0f blocks came: may grow by %s",
					p.Name, f.name, by/f.unit, (middle+by/2)/f.unit, span.Round(time.Second), more, may))
			}
			fmt.Fprintf(&text, "| %s | %s | %.4g | %.4g | %s |\n", p.Name, f.name, middle/f.unit, by/f.unit, may)
		}
	}
	return text.String(), grown
}

// growth returns the rise of the trend line from the first sample to the last. The slope is the median of all pairwise slopes, so
// spikes do not affect it.
func growth(at []time.Duration, values []float64) float64 {
	var slopes []float64
	for i := range at {
		for j := range i {
			if span := (at[i] - at[j]).Seconds(); span > 0 {
				slopes = append(slopes, (values[i]-values[j])/span)
			}
		}
	}
	return median(slopes) * (at[len(at)-1] - at[0]).Seconds()
}

// median returns the median of the values, or 0 if there are none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// judge must detect real growth in noisy values, and must not report noise alone.
func TestJudge(t *testing.T) {
	column := map[string]int{}
	for i, f := range figures {
		column[f.name] = i
	}
	for name, c := range map[string]struct {
		figure string
		value  func(n int) float64
		grows  bool
	}{
		"saw":           {"heap", func(n int) float64 { return float64(30+n%9) * mib }, false},
		"leak":          {"heap", func(n int) float64 { return float64(30+n%9+n/4) * mib }, true},
		"peak":          {"files", func(n int) float64 { return 100 + 1000*float64(n/38%2) }, false},
		"files":         {"files", func(n int) float64 { return 100 + float64(n) }, true},
		"start":         {"goroutines", func(n int) float64 { return float64(10 * min(n, 30)) }, false},
		"errors":        {"errors", func(n int) float64 { return float64(n) }, true},
		"info":          {"info", func(n int) float64 { return float64(n) }, false},
		"blocks":        {"blocks", func(n int) float64 { return float64(1000 * n) }, false},
		"many warnings": {"warnings", func(n int) float64 { return float64(10 * n) }, true},
	} {
		p := &process{Process: &clustertest.Process{Name: name}}
		for n := range 80 {
			values := make([]float64, len(figures))
			values[column[c.figure]] = c.value(n)
			p.at, p.values = append(p.at, time.Duration(n)*15*time.Second), append(p.values, values)
		}
		_, grown := (&sampler{processes: []*process{p}}).judge()
		if (len(grown) > 0) != c.grows || c.grows && !strings.Contains(grown[0], c.figure+" grew") {
			t.Errorf("%s: %q", name, grown)
		}
	}
}
