package generate

import (
	"cmp"
	"slices"
	"time"
)

const (
	datasetsMax = 10
	// lateMax is the maximum age of a late block's profiles when the block is created. Pyroscope does not find profiles that arrive
	// more than a day late.
	lateMax = int64(12 * time.Hour / time.Millisecond)
	// spanMax is an upper bound on the time range of a block; see form.span.
	spanMax = int64(100 * time.Second / time.Millisecond)
)

// plan is a numeric outline of a block. The outline is enough to decide whether the block matches a query, without building the block.
type plan struct {
	id       [10]byte // the ULID's entropy
	at       int64    // creation time
	min, max int64    // time range of the profiles
	shard    uint32
	level    uint32
	writer   uint64
	datasets []planned
}

// planned describes one dataset of a plan.
type planned struct {
	tenant, service int
	profiles        profiles
	unsymbolized    bool
	min, max        int64
	size            uint64
}

// At returns the creation time of block i in Unix milliseconds. The time never decreases as i grows.
func (g *Generator) At(i uint64) int64 {
	if i >= g.settings.Blocks {
		return g.settings.End + int64(i-g.settings.Blocks)
	}
	if g.deployment != nil {
		return g.deploymentAt(i)
	}
	return g.Begin() + int64(i*g.span/g.settings.Blocks)
}

func (g *Generator) plan(i uint64) plan {
	d := newDraw(g.settings.Seed, i)
	p := plan{at: g.At(i), level: uint32(g.levels.pick(&d))}
	unique := mix(i ^ mix(g.settings.Seed))
	for k := range 8 {
		p.id[k] = byte(unique >> (8 * k))
	}
	p.shard = 1 + uint32(d.below(uint64(g.settings.Shards)))
	p.writer = d.below(writers)
	if g.deployment != nil {
		p.datasets = make([]planned, 0, datasetsMax)
		g.planDeployment(&p, i, &d)
		return p
	}
	p.min = p.at
	if d.below(g.form.lateEach) == 0 {
		p.min -= 1 + int64(d.below(uint64(lateMax)))
	}
	p.max = p.min + int64(g.form.span[p.level].pick(&d))
	p.datasets = make([]planned, 1+g.datasets[p.level].pick(&d))
	g.assign(&p, &d)
	return p
}

const writers = 8

// assign picks a tenant and a service for each dataset. No pair of tenant and service occurs twice in a block.
func (g *Generator) assign(p *plan, d *draw) {
	var members [datasetsMax]int
	candidates := g.tenants
	if g.residents != nil {
		candidates = g.residents[p.shard-1].weights
	}
	tenants := 1
	if p.level == 0 {
		tenants = min(1+g.members.pick(d), len(p.datasets), len(candidates.limits))
	}
	if large := g.settings.LargeTenant; large > 0 && float64(d.below(1<<32)) < large*(1<<32) {
		tenants = 1 // members[0] stays 0, which is the large tenant
	} else {
		for k := range tenants {
			members[k] = candidates.another(d, members[:k])
		}
	}
	for k := 0; g.residents != nil && k < tenants; k++ {
		members[k] = g.residents[p.shard-1].tenants[members[k]]
	}
	all := p.datasets
	for k := range all {
		all[k].tenant = members[k%tenants]
		all[k].service = g.serviceOf.pick(d)
		if g.form.inTurn && k > 0 {
			all[k].service = (all[k-1].service + 1) % len(g.services)
		}
		for slices.ContainsFunc(all[:k], func(o planned) bool { return o.tenant == all[k].tenant && o.service == all[k].service }) {
			all[k].service = (all[k].service + 1) % len(g.services)
		}
		kinds := g.form.profiles[p.level]
		all[k].profiles = kinds[d.below(uint64(len(kinds)))]
		all[k].unsymbolized = d.below(g.form.unsymbolizedEach) == 0
		all[k].size = all[k].profiles.size + d.below(97)
		all[k].min, all[k].max = p.min, p.max
		if length := p.max - p.min; length > 1 {
			all[k].min += int64(d.below(uint64(length / 2)))
			all[k].max -= int64(d.below(uint64(length / 2)))
		}
	}
	slices.SortFunc(all, func(a, b planned) int { return cmp.Or(a.tenant-b.tenant, a.service-b.service) })
}

// another picks a random tenant that is not one of the tenants already taken.
func (w weights) another(d *draw, taken []int) int {
	tenant := w.pick(d)
	for tries := 0; slices.Contains(taken, tenant); tries++ {
		if tries < 8 {
			tenant = w.pick(d)
		} else {
			tenant = (tenant + 1) % len(w.limits)
		}
	}
	return tenant
}
