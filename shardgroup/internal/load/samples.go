package load

import (
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// coarsener merges consecutive samples as long as their combined weight does not exceed grain. Heavy samples are therefore never merged, and there are at most
// 2 * (total weight) / grain resulting samples.
type coarsener struct {
	grain   float64
	samples []*nodev1.LoadSample
	weight  float64 // weight of the last sample
}

func (c *coarsener) add(keyspace clusterv1.Keyspace, first, last uint64, load *nodev1.Load, weight float64) {
	n := len(c.samples)
	c.weight += weight
	if n == 0 || c.weight > c.grain || c.samples[n-1].GetKeyspace() != keyspace {
		c.samples, c.weight = append(c.samples, &nodev1.LoadSample{Keyspace: keyspace, First: first, Last: last, Load: &nodev1.Load{}}), weight
	}
	c.samples[len(c.samples)-1].Load.Add(load)
}
