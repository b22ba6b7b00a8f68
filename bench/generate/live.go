package generate

import (
	"cmp"
	"math/bits"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file makes a deployment's segments like those of a running Pyroscope.

// realSegmentBytes is the size of a service's dataset in a segment with Settings.Realistic. A Go service that sends a
// CPU profile every 15 s was measured at 2.7 KiB/s, most of which are symbols.
const realSegmentBytes = 40_000

// With default settings, Skerry's placement rules double a growing tenant's shards beyond ruleServices for each.
const ruleServices = 12

// width returns the number of shards over which a tenant's services are spread in turn.
func (s Settings) width(services int) int {
	if s.Realistic && s.Shape == Large && s.TenantShards == 0 {
		return min(1<<bits.Len(uint(services-1)/ruleServices), s.Shards)
	}
	return min(services, cmp.Or(s.TenantShards, s.Shards))
}

// BlockAt is like Block, but a fresh segment of a deployment ends at the given time in Unix milliseconds, unless that is
// before its usual time. Servers treat old segments differently, so a load that stands for segment-writers passes the
// current time.
func (g *Generator) BlockAt(i uint64, now int64) *metastorev1.BlockMeta {
	p := g.plan(i)
	if later := now - p.max; later > 0 && g.deployment != nil && i >= g.settings.Blocks {
		p.at += later
		p.min += later
		p.max += later
		for k := range p.datasets {
			p.datasets[k].min = p.min
			p.datasets[k].max = p.max
		}
	}
	return g.block(&p)
}
