package generate

import "math"

// The segments of the shape Large follow from its senders: each service sends to its shard once in sendEvery segments.
const (
	sendEvery    = 15_000 / SegmentSpan
	meanServices = 10
	// With this skew, the largest of 2,000 tenants has 670 services, and the smallest has three.
	servicesSkew = 0.7
)

// unevenServices returns the number of services of each tenant.
func unevenServices(tenants int) []int {
	sum := 0.0
	for rank := range tenants {
		sum += math.Pow(float64(rank+1), -servicesSkew)
	}
	services := make([]int, tenants)
	for rank := range services {
		share := math.Pow(float64(rank+1), -servicesSkew) / sum
		services[rank] = int(math.Round(share * meanServices * float64(tenants)))
	}
	return services
}

type sender struct{ tenant, service int }

// senders lists the services in each segment of a round of sends, by shard. Each list is sorted.
type senders [][sendEvery][]sender

func newSenders(s Settings, d *deployment) senders {
	shards, placed := make(senders, s.Shards), make([]int, s.Shards)
	for tenant, services := range d.services {
		for service := range services {
			shard := (d.firstSlot[tenant] + service%s.width(services)) % s.Shards
			turn := &shards[shard][placed[shard]%sendEvery]
			*turn = append(*turn, sender{tenant, service})
			placed[shard]++
		}
	}
	return shards
}

// planSent fills in the nth segment. The shards get their segments in turn.
func (g *Generator) planSent(p *plan, n uint64, random *draw) {
	shards := uint64(g.settings.Shards)
	p.shard = uint32(1 + n%shards)
	turns := &g.deployment.senders[n%shards]
	turn := n / shards % sendEvery
	for len(turns[turn]) == 0 { // A shard with few services has no empty segments.
		turn /= 2
	}
	for _, s := range turns[turn] {
		g.planService(p, s.tenant, s.service, random)
	}
}
