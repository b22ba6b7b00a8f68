package generate

import (
	"math"
	"math/bits"
	"sort"
)

// draw is a random number generator (SplitMix64), initialized from a seed and an index. It is cheap enough to create for each block.
type draw struct{ state uint64 }

const goldenGamma = 0x9e3779b97f4a7c15

func newDraw(seed, index uint64) draw { return draw{mix(mix(seed+goldenGamma) + index)} }

// mix scrambles the bits of x. Different inputs give different outputs.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (d *draw) next() uint64 {
	d.state += goldenGamma
	return mix(d.state)
}

// below returns a random number less than n. n must be at least 1.
func (d *draw) below(n uint64) uint64 {
	high, _ := bits.Mul64(d.next(), n)
	return high
}

// weights picks random indexes, each with a probability proportional to its weight.
type weights struct{ limits []uint64 }

func newWeights(all []float64) weights {
	total := 0.0
	for _, weight := range all {
		total += weight
	}
	w := weights{make([]uint64, len(all))}
	sum := 0.0
	for i, weight := range all {
		sum += weight
		w.limits[i] = uint64(math.MaxUint32 * (sum / total))
	}
	w.limits[len(all)-1] = math.MaxUint32
	return w
}

// zipf returns n weights, where index k has the weight (k+1)^-skew. A skew of 0 gives a uniform distribution.
func zipf(n int, skew float64) weights {
	all := make([]float64, n)
	for k := range all {
		all[k] = math.Pow(float64(k+1), -skew)
	}
	return newWeights(all)
}

func (w weights) pick(d *draw) int {
	x := d.next() >> 32
	return sort.Search(len(w.limits)-1, func(i int) bool { return x <= w.limits[i] })
}

// spread is a distribution, given as evenly spaced quantiles from the minimum to the maximum. pick chooses two adjacent quantiles and
// returns a random number between them.
type spread []uint64

func (s spread) pick(d *draw) uint64 {
	at := d.below(uint64(len(s) - 1))
	return s[at] + d.below(s[at+1]-s[at]+1)
}
