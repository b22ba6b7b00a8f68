package estimate

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/bill"
	"github.com/skerrydb/skerry/planner/adaptive"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are Pyroscope's defaults.
const pushInterval, segmentDuration = 15 * time.Second, 500 * time.Millisecond

// traffic derives the bucket requests from the blocks of the last minute. All blocks show which services send to which
// shards, and the segments show how often and how much.
type traffic struct {
	tenants map[string]*tenantTraffic
	// segments lists the segments of each shard. Those of a shard are consecutive.
	segments map[uint32][]ulid.ULID
}

type tenantTraffic struct {
	// services has the names of the services on each shard.
	services map[uint32]map[string]bool
	// datasets and bytes count what the tenant has in the segments.
	datasets, bytes float64
}

func newTraffic() *traffic {
	return &traffic{tenants: map[string]*tenantTraffic{}, segments: map[uint32][]ulid.ULID{}}
}

// add takes a block. It may come again with the datasets of other tenants.
func (t *traffic) add(block *metastorev1.BlockMeta) {
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return
	}
	shard, segment := block.GetShard(), block.GetCompactionLevel() == 0
	if at, known := slices.BinarySearchFunc(t.segments[shard], id, ulid.ULID.Compare); segment && !known {
		t.segments[shard] = slices.Insert(t.segments[shard], at, id)
	}
	for _, d := range block.GetDatasets() {
		name, service := block.StringAt(d.GetTenant()), block.StringAt(d.GetName())
		if service == "" { // This is the tenant's index.
			continue
		}
		if t.tenants[name] == nil {
			t.tenants[name] = &tenantTraffic{services: map[uint32]map[string]bool{}}
		}
		tenant := t.tenants[name]
		if tenant.services[shard] == nil {
			tenant.services[shard] = map[string]bool{}
		}
		tenant.services[shard][service] = true
		if segment {
			tenant.datasets++
			tenant.bytes += float64(d.GetSize())
		}
	}
}

// span returns the time from a shard's first segment to its last one, and the number of gaps between them.
func (t *traffic) span(shard uint32) (_ time.Duration, gaps int) {
	ids := t.segments[shard]
	if len(ids) == 0 {
		return 0, 0
	}
	return ids[len(ids)-1].Timestamp().Sub(ids[0].Timestamp()), len(ids) - 1
}

// flushInterval returns the segment-writers' setting, which the shortest gaps between segments show.
func (t *traffic) flushInterval() time.Duration {
	gaps := []time.Duration{0}
	for _, ids := range t.segments {
		for i, id := range ids[1:] {
			gaps = append(gaps, id.Timestamp().Sub(ids[i].Timestamp()))
		}
	}
	slices.Sort(gaps)
	return max(segmentDuration, gaps[len(gaps)/8].Round(segmentDuration))
}

// senders returns a tenant's services on all shards, and the most shards that one service has.
func (t *traffic) senders(tenant *tenantTraffic) (all bill.Senders, widest uint64) {
	// One push at the default interval is assumed, for tenants that are in few segments. It fades with each one seen.
	assumed := 1 / (1 + tenant.datasets)
	watched, shards := assumed*pushInterval.Seconds(), map[string]uint64{}
	for shard, services := range tenant.services {
		span, gaps := t.span(shard)
		watched += float64(len(services)) * span.Seconds() * float64(gaps+1) / float64(max(1, gaps))
		all.Services += float64(len(services))
		for name := range services {
			shards[name]++
			widest = max(widest, shards[name])
		}
	}
	all.Rate = (tenant.datasets + assumed) / watched
	all.Bytes = tenant.bytes / watched
	return all, widest
}

// objects returns the objects per second with today's placement and Pyroscope's jobs, and with the setting fewer-objects.
func (t *traffic) objects(shardServices float64) (today, fewer float64) {
	var shards, next uint32
	for _, tenant := range t.tenants {
		shards = max(shards, slices.Max(slices.Collect(maps.Keys(tenant.services))))
	}
	perShard := float64(bill.TenantUnits * adaptive.DefaultLimits().UnitBytes)
	scattered, gathered := map[uint32][]bill.Senders{}, map[uint32][]bill.Senders{}
	for _, name := range slices.Sorted(maps.Keys(t.tenants)) {
		tenant := t.tenants[name]
		all, widest := t.senders(tenant)
		part := all
		for shard, services := range tenant.services {
			part.Services = float64(len(services))
			scattered[shard] = append(scattered[shard], part)
		}
		width := max(bill.Shards(all.Services*all.Bytes, perShard), bill.Shards(all.Services-1, shardServices), widest)
		width = min(width, uint64(len(tenant.services)))
		part.Services = all.Services / float64(width)
		for range width {
			gathered[next] = append(gathered[next], part)
			next = (next + 1) % cmp.Or(shards, 1)
		}
	}
	interval := t.flushInterval()
	for _, shard := range scattered {
		today += bill.Objects(shard, interval, false)
	}
	for _, shard := range gathered {
		fewer += bill.Objects(shard, interval, true)
	}
	return today, min(today, fewer)
}
