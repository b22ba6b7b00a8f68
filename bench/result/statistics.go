package result

import (
	"math"
	"slices"
)

// Interval is an estimate with its 95 % confidence interval. Low and High are NaN if there are too few repetitions.
type Interval struct{ Estimate, Low, High float64 }

// Known reports whether there were enough repetitions for a confidence interval.
func (i Interval) Known() bool { return !math.IsNaN(i.Low) }

const tail = 0.025

// Median estimates the median of a sample. Its confidence interval comes from order statistics, and assumes no particular
// distribution. An interval needs at least 6 repetitions.
func Median(sample []float64) Interval {
	if len(sample) == 0 {
		return Interval{math.NaN(), math.NaN(), math.NaN()}
	}
	s := slices.Sorted(slices.Values(sample))
	n := len(s)
	found := Interval{middle(s), math.NaN(), math.NaN()}
	// The k-th smallest and k-th largest values enclose the true median, unless fewer than k values lie on one side of it.
	below, chance := 0.0, math.Pow(0.5, float64(n))
	for k := 0; k < n/2; k++ {
		below += chance
		if below > tail {
			break
		}
		found.Low, found.High = s[k], s[n-1-k]
		chance *= float64(n-k) / float64(k+1)
	}
	return found
}

func middle(sorted []float64) float64 {
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// Ratio estimates the ratio of the second sample to the first, as the median of all pairwise ratios (Hodges-Lehmann). The confidence
// interval comes from the Mann-Whitney rank test, and needs at least 4 repetitions in each sample. All values must be positive.
func Ratio(first, second []float64) Interval {
	unknown := math.NaN()
	var logs []float64
	for _, a := range first {
		for _, b := range second {
			if a <= 0 || b <= 0 {
				return Interval{unknown, unknown, unknown}
			}
			logs = append(logs, math.Log(b/a))
		}
	}
	if len(logs) == 0 {
		return Interval{unknown, unknown, unknown}
	}
	slices.Sort(logs)
	found := Interval{math.Exp(middle(logs)), unknown, unknown}
	below := 0.0
	for k, chance := range rankChances(len(first), len(second)) {
		below += chance
		if below > tail || k >= len(logs)/2 {
			break
		}
		found.Low, found.High = math.Exp(logs[k]), math.Exp(logs[len(logs)-1-k])
	}
	return found
}

// rankChances returns the distribution of the Mann-Whitney U statistic for sample sizes n and m, assuming that the samples do not
// differ. Element k is the probability that the first sample's value is the larger one in exactly k pairs.
func rankChances(n, m int) []float64 {
	// ways[i][k] is the number of orderings with U = k, for i values from the first sample and j values from the second. The table
	// holds one value of j at a time. It starts at j = 0, and the loop below increases j.
	ways := make([][]float64, n+1)
	for i := range ways {
		ways[i] = make([]float64, n*m+1)
		ways[i][0] = 1 // the case j = 0
	}
	for j := 1; j <= m; j++ {
		for i := 1; i <= n; i++ {
			// The largest value belongs either to the first sample, which adds j pairs to U, or to the second, which adds none.
			next := slices.Clone(ways[i])
			for k := j; k < len(next); k++ {
				next[k] += ways[i-1][k-j]
			}
			ways[i] = next
		}
	}
	total := 0.0
	for _, count := range ways[n] {
		total += count
	}
	for k := range ways[n] {
		ways[n][k] /= total
	}
	return ways[n]
}
