package generate

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// The shapes Dense, Sparse and Large model a running deployment. A slot is one shard of one tenant, and holds the same services at all times.
// Blocks come in rounds, which have one block for each slot:
//
//	rounds of level 3         the history, from Begin until ten minutes before End
//	rounds of levels 2 and 1  youngRounds
//	segments                  the last seconds before End, and all fresh writes
const (
	youngSpan = 600_000 // milliseconds
	// segmentsFrom is the time at which the segments start, in milliseconds after the end of the history.
	segmentsFrom = 580_000
	// waitingSegments is the number of initial segments for each shard: half of a compaction job.
	waitingSegments = 10
	// SegmentSpan is the length of a segment's time range in a deployment, in milliseconds.
	SegmentSpan = 500
)

// youngRounds lists the rounds of levels 2 and 1, whose blocks still wait for compaction. Times are in milliseconds after the end of the history.
var youngRounds = [...]struct {
	level    uint32
	from, to int64
}{
	{2, 0, 120_000}, {2, 120_000, 240_000}, {2, 240_000, 360_000}, {2, 360_000, 480_000},
	{1, 480_000, 505_000}, {1, 505_000, 530_000}, {1, 530_000, 555_000}, {1, 555_000, segmentsFrom},
}

// Deployment reports whether the shape models a running deployment, whose blocks are mostly compacted.
func (s Shape) Deployment() bool { return s == Dense || s == Sparse || s == Large }

// Indexed reports whether the shape's blocks have tenant-wide indexes, without which Pyroscope 2.5 finds nothing.
func (s Shape) Indexed() bool {
	f, _ := s.form()
	return f.index
}

func deploymentForm(tenants int, days, blocksPerDay float64) form {
	return form{
		tenants: tenants, shards: 16, tenantShards: 12, services: 20, serviceFormat: "%s-%02d", days: days, blocksPerDay: blocksPerDay,
		levels: fixed(1), members: fixed(5), datasets: [3][]float64{fixed(datasetsMax)}, index: true, unsymbolizedEach: 5_000,
	}
}

// datasetBytes is the size of a deployment's dataset, by level. The size at level 3 is an assumption, and the others are from a real Pyroscope.
var datasetBytes = [...]uint64{20_567, 32_444, 43_731, 150_000}

// services returns the number of services of each tenant, the largest tenant first.
func (s Settings) services() []int {
	if s.Shape == Large {
		return unevenServices(s.Tenants)
	}
	f, _ := s.Shape.form()
	return slices.Repeat([]int{f.services}, s.Tenants)
}

func (s Settings) slots() (slots uint64) {
	for _, services := range s.services() {
		slots += uint64(s.width(services))
	}
	return slots
}

// youngBlocks returns the minimum number of initial blocks below level 3: those of youngRounds, and the waiting segments.
func (s Settings) youngBlocks() uint64 {
	return uint64(len(youngRounds))*s.slots() + waitingSegments*uint64(s.Shards)
}

// withDeploymentDefaults derives the number of blocks from the days and the tenants, so that scaling either keeps the shape's density.
func (s Settings) withDeploymentDefaults(f *form) Settings {
	if s.Shape != Large {
		s.TenantShards = cmp.Or(s.TenantShards, min(f.tenantShards, s.Shards))
	}
	if s.Blocks == 0 && min(s.Tenants, s.Shards) > 0 && s.Tenants <= tenantsMax && s.TenantShards >= 0 {
		s.Blocks = uint64(max(1, math.Round(s.Days*f.blocksPerDay)))*s.slots() + s.youngBlocks()
	}
	return s
}

func (s Settings) validateDeployment(f *form) error {
	const daysMin = 0.05
	switch least := s.slots() + s.youngBlocks(); {
	case s.Days < daysMin:
		return fmt.Errorf("days is %g: the shape %s needs at least %g", s.Days, s.Shape, daysMin)
	case s.Shape == Large && (s.LargeTenant > 0 || s.slots() < uint64(s.Shards)):
		return fmt.Errorf("the shape %s places its tenants itself: leave out large-tenant, and give it enough tenants for its shards", s.Shape)
	case s.Shape != Large && (s.TenantShards*datasetsMax < f.services || s.TenantShards > f.services):
		return fmt.Errorf("tenant-shards is %d: the shape %s needs %d to %d", s.TenantShards, s.Shape, f.services/datasetsMax, f.services)
	case s.Blocks < least:
		return fmt.Errorf("blocks is %d: the shape %s needs at least %d for %d tenants", s.Blocks, s.Shape, least, s.Tenants)
	}
	return nil
}

// deployment holds the layout of a deployment's blocks.
type deployment struct {
	// slots counts the pairs of a tenant and one of its shards. Blocks with an index below history have level 3, and those from segments on level 0.
	slots, history, segments uint64
	// youngFrom is the end of the history in Unix milliseconds, and period is the length of a history block's time range.
	youngFrom, period int64
	// services and firstSlot are indexed by tenant, and tenantOf by slot. Slots take the shards in turn.
	services, firstSlot, tenantOf []int
	// senders is set only for the shape Large.
	senders senders
}

func newDeployment(s Settings, begin int64) *deployment {
	rounds := (s.Blocks - s.youngBlocks()) / s.slots()
	d := &deployment{slots: s.slots(), history: rounds * s.slots(), youngFrom: s.End - youngSpan}
	d.segments = d.history + uint64(len(youngRounds))*d.slots
	d.period = max(1, (d.youngFrom-begin)/int64(rounds))
	d.services = s.services()
	for tenant, services := range d.services {
		d.firstSlot = append(d.firstSlot, len(d.tenantOf))
		d.tenantOf = append(d.tenantOf, slices.Repeat([]int{tenant}, s.width(services))...)
	}
	if s.Shape == Large {
		d.senders = newSenders(s, d)
	}
	return d
}

// History returns the number of a deployment's fully compacted blocks (its history), and the time at which their profiles end. All
// other blocks have only later profiles. For a shape that is not a deployment, History returns zeros.
func (g *Generator) History() (blocks uint64, end int64) {
	if g.deployment == nil {
		return 0, 0
	}
	return g.deployment.history, g.deployment.youngFrom
}

// Lifetime returns the time of the oldest profile of a deployment's tenant, and a lower bound for the time of its newest profile.
func (g *Generator) Lifetime(tenant int) (oldest, newest int64) {
	_, end := g.History()
	return g.At(uint64(g.deployment.firstSlot[tenant])), end + segmentsFrom - 1
}

// deploymentAt is At for the initial blocks of a deployment.
func (g *Generator) deploymentAt(i uint64) int64 {
	switch d := g.deployment; {
	case i < d.history:
		return g.Begin() + int64(i*(g.span-youngSpan)/d.history)
	case i < d.segments:
		return d.youngFrom + youngRounds[(i-d.history)/d.slots].from
	default:
		return d.youngFrom + segmentsFrom + int64((i-d.segments)*(youngSpan-segmentsFrom)/(g.settings.Blocks-d.segments))
	}
}

// excludes is a quick test that block i has no data of the given tenants. If it returns false, the block may or may not have such data.
func (g *Generator) excludes(i uint64, tenants []int) bool {
	d := g.deployment
	return d != nil && i < d.segments && !slices.Contains(tenants, d.tenantOf[i%d.slots])
}

// planDeployment fills in a plan whose ID and creation time are set.
func (g *Generator) planDeployment(p *plan, i uint64, random *draw) {
	d, s := g.deployment, &g.settings
	p.min = p.at
	switch {
	case i < d.history:
		p.level, p.max = 3, min(p.at+d.period, d.youngFrom)-1
	case i < d.segments:
		round := youngRounds[(i-d.history)/d.slots]
		p.level, p.max = round.level, d.youngFrom+round.to-1
		if s.Shape == Large {
			p.level = d.staggeredLevel(i, s.Shards)
		}
	default:
		p.level, p.max = 0, p.at+SegmentSpan-1
	}
	if p.level > 0 {
		slot := int(i % d.slots)
		p.shard = uint32(1 + slot%s.Shards)
		g.planSlot(p, d.tenantOf[slot], random)
		return
	}
	if d.senders != nil {
		g.planSent(p, i-d.segments, random)
		return
	}
	residents := &g.residents[p.shard-1]
	var members []int
	for range min(1+g.members.pick(random), len(residents.tenants)) {
		members = append(members, residents.weights.another(random, members))
	}
	slices.Sort(members)
	for _, member := range members {
		g.planSlot(p, residents.tenants[member], random)
	}
}

// staggeredLevel returns the level of a young block. It fills the queues of a shard's slots to different depths, as a long run
// does, so that jobs of all levels fall due evenly.
func (d *deployment) staggeredLevel(i uint64, shards int) uint32 {
	round := int((i - d.history) / d.slots)
	if round < int(i%d.slots)/shards%(len(youngRounds)+1) {
		return 2
	}
	return 1
}

// planSlot adds a dataset for each service that the tenant has in the plan's shard, as far as a segment has room.
func (g *Generator) planSlot(p *plan, tenant int, random *draw) {
	s, services := &g.settings, g.deployment.services[tenant]
	first := (int(p.shard-1) + s.Shards - g.deployment.firstSlot[tenant]%s.Shards) % s.Shards
	for service := first; service < services; service += s.width(services) {
		if p.level > 0 || len(p.datasets) < datasetsMax {
			g.planService(p, tenant, service, random)
		}
	}
}

// planService adds one dataset. Only the history has unsymbolized datasets, so adds never change the response to a label query.
func (g *Generator) planService(p *plan, tenant, service int, random *draw) {
	size := datasetBytes[p.level]
	if g.settings.Realistic {
		size = max(size, realSegmentBytes)
	}
	p.datasets = append(p.datasets, planned{
		tenant: tenant, service: service, profiles: profiles{last: all}, min: p.min, max: p.max,
		size: size + random.below(97), unsymbolized: p.level == 3 && random.below(g.form.unsymbolizedEach) == 0,
	})
}
