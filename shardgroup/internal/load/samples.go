package load

import (
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// coarsener takes samples in order, and adds each to the one before while both weigh no more than the grain. So
// what is heavy stays exact, and the number of samples is bounded by twice the whole weight in grains.
type coarsener struct {
	grain   float64
	samples []*nodev1.LoadSample
	weight  float64 // of the last one
}

func (c *coarsener) add(keyspace clusterv1.Keyspace, first, last uint64, load *nodev1.Load, weight float64) {
	n := len(c.samples)
	if c.weight += weight; n == 0 || c.weight > c.grain || c.samples[n-1].GetKeyspace() != keyspace {
		c.samples, c.weight = append(c.samples, &nodev1.LoadSample{Keyspace: keyspace, First: first, Last: last, Load: &nodev1.Load{}}), weight
	}
	c.samples[len(c.samples)-1].Load.Add(load)
}
