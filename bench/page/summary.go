package page

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/bench/result"
)

// Summary is the first screen of a report, in HTML and on a terminal.
type Summary struct {
	// Lines says what was run, how the sides differed, whether the responses were right, and which side is better.
	Lines []string
	// Table has a row of headings, and then the few figures that matter.
	Table [][]string
}

// headlines lists the figures that users decide by.
var headlines = []struct{ scenario, metric, name string }{
	{"write", "throughput", "writes per second"},
	{"load", "throughput", "blocks loaded per second"},
	{"live write", "p50", "write beside compaction, ms"},
	{"failover write", "p99", "write during a failover, p99, ms"},
	{"service-1h", "p50", "query for a flame graph, ms"},
	{"page-load", "p50", "queries of a page, ms"},
	{"page-load", "cpu", "CPU time of a page, ms"},
	{"live page-load", "p50", "queries of a page beside writes, ms"},
	{"index-24h", "p50", "query for a tenant's day, ms"},
	{"tenant-24h", "p50", "query for a tenant's day, ms"},
	{"labels-24h", "p50", "labels of a day, ms"},
}

const (
	figuresMax = 8
	// drift is how much two equal runs may differ. The repetitions within one run do not show that.
	drift = 1.1

	better, worse, noise, unknown = "better", "worse", "within the noise", "too few repetitions"
)

// Summarize concludes from a comparison. The first side is the baseline.
func Summarize(sides []result.Side, rows []result.Row) Summary {
	s := Summary{Lines: append(describe(sides), correctness(sides)), Table: [][]string{{"median"}}}
	names, figures := chooseFigures(rows)
	for _, name := range names {
		s.Table = append(s.Table, []string{name})
	}
	for n, side := range sides {
		s.Table[0] = append(s.Table[0], side.Name)
		verdicts := map[string]int{}
		for i, row := range figures {
			c, text := row.Cells[n], "-"
			if c.Repetitions > 0 {
				text = number(c.Median.Estimate)
			}
			if n > 0 && !math.IsNaN(c.Ratio.Estimate) {
				verdict := judge(row.Metric, c)
				verdicts[verdict]++
				text += fmt.Sprintf(" (%+.0f %%, %s)", 100*(c.Median.Estimate/row.Cells[0].Median.Estimate-1), verdict)
			}
			s.Table[1+i] = append(s.Table[1+i], text)
		}
		if n > 0 {
			s.Lines = append(s.Lines, conclude(sides[0], side, verdicts))
		}
	}
	return s
}

func chooseFigures(rows []result.Row) (names []string, figures []result.Row) {
	for _, h := range headlines {
		for _, row := range slices.Backward(rows) { // The last one has the most callers.
			if row.Key.Scenario == h.scenario && row.Metric.Name == h.metric {
				names = append(names, h.name)
				figures = append(figures, row)
				break
			}
		}
	}
	if len(figures) > 0 {
		return names, figures
	}
	for _, row := range rows {
		if row.Metric.Name == "p50" && len(figures) < figuresMax {
			names = append(names, row.Key.String()+", ms")
			figures = append(figures, row)
		}
	}
	return names, figures
}

func judge(metric result.Metric, c result.Cell) string {
	switch r := c.Ratio; {
	case !r.Known():
		return unknown
	case r.Low <= drift && r.High >= 1/drift:
		return noise
	case (r.Estimate > 1) == (metric.Name == "throughput"):
		return better
	}
	return worse
}

func conclude(first, other result.Side, verdicts map[string]int) string {
	switch {
	case first.File.Err() != nil, other.File.Err() != nil:
		return "Conclusion: none for " + other.Name + ", because a run has failed."
	case verdicts[better]+verdicts[worse] > 0:
		return fmt.Sprintf("Conclusion: %s is better than %s in %d of %d figures, and worse in %d. Only a sure difference of over 10 %% counts.",
			other.Name, first.Name, verdicts[better], verdicts[better]+verdicts[worse]+verdicts[noise]+verdicts[unknown], verdicts[worse])
	case verdicts[noise] > 0:
		return fmt.Sprintf("Conclusion: %s and %s do not differ beyond the noise.", other.Name, first.Name)
	}
	return "Conclusion: none for " + other.Name + ". Run the same scenarios on both sides, with -repeat 4 or more."
}

// describe says what the sides have in common, and how each differs.
func describe(sides []result.Side) []string {
	values := map[string][]string{}
	for n, s := range sides {
		for _, word := range append(slices.Clone(s.File.Command), "version="+s.File.Version, "target="+s.Target) {
			name, value, isFlag := strings.Cut(word, "=")
			if !isFlag || slices.Contains([]string{"-out", "-o", "-work-dir", "-target", "-pid"}, name) {
				continue
			}
			if values[name] == nil {
				values[name] = make([]string, len(sides))
			}
			values[name][n] = value
		}
	}
	f := sides[0].File
	command := slices.Clone(f.Command[:min(3, len(f.Command))])
	var differences []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		var each []string
		for n, value := range values[name] {
			each = append(each, cmp.Or(value, "the default")+" in "+sides[n].Name)
		}
		if slices.Min(values[name]) != slices.Max(values[name]) {
			differences = append(differences, fmt.Sprintf("Differs: %s is %s.", name, strings.Join(each, ", ")))
		} else if strings.HasPrefix(name, "-") {
			command = append(command, name+"="+values[name][0])
		}
	}
	if len(differences) == 0 && len(sides) > 1 {
		differences = []string{"Differs: neither the flags nor the version."}
	}
	return slices.Insert(differences, 0, fmt.Sprintf("Run: %s, with %d blocks of %d tenants, on %d CPUs.",
		strings.Join(command, " "), f.Workload.Blocks, f.Workload.Tenants, f.Machine.CPUs))
}

func correctness(sides []result.Side) string {
	var faults []string
	for _, s := range sides {
		var wrong, failed uint64
		for _, r := range s.File.Runs {
			if r.Target == s.Target {
				wrong += r.Wrong
				failed += r.Failed + r.Unsent
			}
		}
		if wrong+failed > 0 {
			faults = append(faults, fmt.Sprintf("in %s, %d were wrong, and %d requests failed", s.Name, wrong, failed))
		}
	}
	return "Responses: " + cmp.Or(strings.Join(faults, "; "), "none was wrong, and no request failed") + "."
}
