package estimate

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/bill"
	"github.com/skerrydb/skerry/planner/adaptive"
)

// This file derives the bucket requests from the traffic. Today's segments are counted. A model predicts how they would
// change on fewer shards, after it has been fitted to that count.

// placement lists the senders of each shard.
type placement map[uint32][]bill.Senders

// tenantTraffic adds up a tenant's services on all shards.
type tenantTraffic struct {
	serviceTraffic
	// seconds is the sum of the times for which each service was watched.
	seconds float64
	// services counts the services on each shard, and shards the shards of each service.
	services map[uint32]float64
	shards   map[string]uint64
	// memories holds each service's bill.ServiceMemory per second.
	memories []float64
}

func (t traffic) byTenant() map[string]*tenantTraffic {
	tenants := map[string]*tenantTraffic{}
	for number, shard := range t {
		seconds := shard.seconds()
		for key, service := range shard.services {
			if tenants[key.tenant] == nil {
				tenants[key.tenant] = &tenantTraffic{services: map[uint32]float64{}, shards: map[string]uint64{}}
			}
			tenant := tenants[key.tenant]
			tenant.datasets += service.datasets
			tenant.bytes += service.bytes
			tenant.samples += service.samples
			tenant.seconds += seconds
			tenant.services[number]++
			tenant.shards[key.name]++
			tenant.memories = append(tenant.memories, service.memory/cmp.Or(seconds, pushInterval.Seconds()))
		}
	}
	return tenants
}

// senders returns the tenant's services on all shards.
func (t *tenantTraffic) senders() bill.Senders {
	// One push at the default interval is assumed, for tenants that are in few segments. It fades with each one seen.
	assumed := 1 / (1 + t.datasets)
	seconds := t.seconds + assumed*pushInterval.Seconds()
	return bill.Senders{
		Services: float64(len(t.memories)),
		Rate:     (t.datasets + assumed) / seconds, Bytes: t.bytes / seconds, Samples: t.samples / seconds,
	}
}

// width returns the number of shards that the setting fewer-objects gives the tenant.
func (t *tenantTraffic) width(shardServices float64, ring uint32) uint64 {
	all := t.senders()
	perShard := float64(bill.TenantUnits * adaptive.DefaultLimits().UnitBytes)
	width := max(bill.Shards(all.Services*all.Bytes, perShard), bill.ServiceShards(0, float64(len(t.shards)), shardServices))
	for _, shards := range t.shards {
		width = max(width, shards)
	}
	if ring < bill.FailoverRing {
		width = bill.WithFailover(width)
	}
	return min(width, uint64(len(t.services)))
}

// placements returns the senders as they are, and as the setting fewer-objects would place them.
func (t traffic) placements(shardServices float64) (scattered, gathered placement) {
	scattered, gathered = placement{}, placement{}
	var ring, next uint32
	for number := range t {
		ring = max(ring, number)
	}
	tenants := t.byTenant()
	for _, name := range slices.Sorted(maps.Keys(tenants)) {
		tenant := tenants[name]
		part := tenant.senders()
		for shard, services := range tenant.services {
			part.Services = services
			scattered[shard] = append(scattered[shard], part)
		}
		width := tenant.width(shardServices, ring)
		part.Services = float64(len(tenant.memories)) / float64(width)
		slices.Sort(tenant.memories)
		for _, heaviest := range tenant.memories[len(tenant.memories)-int(width):] {
			part.Heaviest = heaviest
			gathered[next] = append(gathered[next], part)
			next = (next + 1) % cmp.Or(ring, 1)
		}
	}
	return scattered, gathered
}

// sendingShare returns the share of the time in which the services must be sending to make the measured segments.
func (t traffic) sendingShare(scattered placement, flush time.Duration) float64 {
	measured := t.segmentsPerSecond()
	low, high := 0.0, 1.0
	for range 12 {
		share, predicted := (low+high)/2, 0.0
		for number, senders := range scattered {
			if t[number].rate() > 0 {
				predicted += bill.Segments(senders, flush, share)
			}
		}
		if predicted > measured {
			high = share
		} else {
			low = share
		}
	}
	return high
}

// objects returns the objects per second with today's placement and Pyroscope's jobs, and with the setting fewer-objects.
func (t traffic) objects(shardServices float64) (today, fewer float64) {
	scattered, gathered := t.placements(shardServices)
	flush := t.flushInterval()
	share := t.sendingShare(scattered, flush)
	var modelled float64
	for number, senders := range scattered {
		predicted := bill.Segments(senders, flush, share)
		modelled += bill.Objects(senders, predicted, false)
		today += bill.Objects(senders, cmp.Or(t[number].rate(), predicted), false)
	}
	for _, senders := range gathered {
		fewer += bill.Objects(senders, bill.Segments(senders, flush, share), true)
	}
	if fewer >= modelled {
		return today, today
	}
	return today, today * fewer / modelled
}
