package result

import (
	"math"
	"slices"
)

// Effect shows how a background load, such as large queries, affected other calls. It compares one metric with and without that load,
// within one result file. If there are repetitions, the values are medians.
type Effect struct {
	// Scenario names the affected calls.
	Scenario string `json:"scenario"`
	// Beside names the background load.
	Beside string  `json:"beside"`
	Target string  `json:"target"`
	Metric string  `json:"metric"`
	Unit   string  `json:"unit"`
	Alone  float64 `json:"alone"`
	Mixed  float64 `json:"mixed"`
	// Ratio is the value with the background load (Mixed) divided by the value without it (Alone). Low and High bound the ratio's 95 %
	// confidence interval, and are 0 if there are too few repetitions.
	Ratio float64 `json:"ratio"`
	Low   float64 `json:"ratio_low,omitempty"`
	High  float64 `json:"ratio_high,omitempty"`
}

// Effects compares each run under a background load with the same scenario without that load. It omits metrics for which there are too
// few samples.
func Effects(runs []Run) []Effect {
	var effects []Effect
	type pair struct{ scenario, beside, target string }
	var seen []pair
	for _, r := range runs {
		p := pair{r.Scenario, r.Beside, r.Target}
		if r.Baseline == "" || slices.Contains(seen, p) {
			continue
		}
		seen = append(seen, p)
		alone := some(runs, func(o *Run) bool { return o.Scenario == r.Baseline && o.Target == r.Target })
		mixed := some(runs, func(o *Run) bool { return pair{o.Scenario, o.Beside, o.Target} == p })
		for _, metric := range Metrics() {
			before, _ := values(alone, metric)
			beside, _ := values(mixed, metric)
			ratio := Ratio(before, beside)
			if math.IsNaN(ratio.Estimate) {
				continue
			}
			e := Effect{
				Scenario: r.Scenario, Beside: r.Beside, Target: r.Target, Metric: metric.Name, Unit: metric.Unit,
				Alone: Median(before).Estimate, Mixed: Median(beside).Estimate, Ratio: ratio.Estimate,
			}
			if ratio.Known() {
				e.Low, e.High = ratio.Low, ratio.High
			}
			effects = append(effects, e)
		}
	}
	return effects
}

func some(runs []Run, wanted func(*Run) bool) []Run {
	return slices.DeleteFunc(slices.Clone(runs), func(r Run) bool { return !wanted(&r) })
}
