package adaptive

import (
	"fmt"
	"maps"
	"math"
	"time"

	"github.com/skerrydb/skerry/internal/bill"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/adaptive"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// This file gives each tenant only as many shards as its load needs, because each shard costs segments, and a block in
// each compaction job.

const (
	// loadMemory is the time constant of a tenant's load. The datasets' rates take minutes to follow a surge.
	loadMemory = 30 * time.Second
	// A new tenant is not limited until its load has been measured for measuredAfter.
	measuredAfter = 2 * loadMemory
	// The shards are halved only if the load could then grow by this factor, so that no load makes them flap.
	headroom = 1.5
	// silentMax is how long a tenant without data keeps its shards.
	silentMax = 24 * time.Hour
	// A limit that was raised for failover adds up to two shards. So while one is, only a higher shard proves that the ring
	// would still look large without them.
	raisedRing = bill.FailoverRing + 2
)

// tenant is the state of one tenant's shards.
type tenant struct {
	// load is the smoothed bytes per second, and sample is their rate since the last update.
	load, sample float64
	// shards is 0 while the tenant is new.
	shards uint64
	// spread is the number of shards for the tenant's services.
	spread uint64
	// low is how long half of the shards have been enough. Time without data does not count, because it may be an outage.
	low         time.Duration
	age, silent time.Duration
}

func (t *tenant) advance(passed time.Duration, limits adaptive.Limits) {
	t.load += (t.sample - t.load) * (1 - math.Exp(-passed.Seconds()/loadMemory.Seconds()))
	t.age += passed
	t.silent += passed
	if t.sample == 0 {
		return
	}
	t.sample = 0
	t.silent = 0
	if t.shards == 0 && t.age < measuredAfter || limits.UnitBytes == 0 {
		return
	}
	t.shards = max(t.shards, bill.Shards(t.load, perShard(limits)))
	t.low += passed
	if bill.Shards(headroom*t.load, perShard(limits)) >= t.shards {
		t.low = 0
	} else if t.low >= limits.DecayWindow {
		t.shards = (t.shards + 1) / 2
		t.low = 0
	}
}

func perShard(limits adaptive.Limits) float64 { return bill.TenantUnits * float64(limits.UnitBytes) }

// choice has all that decides a tenant's shard limit.
type choice struct {
	tenant
	limits   adaptive.Limits
	settings *clusterv1.Settings
	// widest is the highest shard limit of the tenant's datasets.
	widest   uint64
	services int
	// unlimited means that the tenant's overrides say "no limit".
	unlimited bool
	// smallRing means that the ring may have fewer than bill.FailoverRing shards.
	smallRing bool
}

// limit returns the tenant's shard limit, or 0 for none, and the reason for it.
func (c choice) limit() (shards uint64, why string) {
	switch {
	case c.limits.TenantShards > 0:
		return c.limits.TenantShards, "the limit is configured"
	case c.unlimited:
		return 0, "its overrides set no limit"
	case !c.settings.GetFewerObjects():
		return 0, "the setting fewer-objects is off"
	case c.limits.UnitBytes == 0:
		return 0, "the unit size is 0"
	case c.shards == 0:
		return 0, "its load is being measured"
	}
	needed, why := c.needed()
	if safe := bill.WithFailover(needed); c.smallRing && safe > needed {
		return safe, raisedReason
	}
	return needed, why
}

const raisedReason = "few shards are in use, so a lower limit could end failover between segment-writers"

// needed returns the number of shards that the tenant's load and services need, and the reason for it.
func (c choice) needed() (shards uint64, why string) {
	switch {
	case c.spread > max(c.widest, c.shards):
		return c.spread, fmt.Sprintf("it has %d services, and shard-services is %d", c.services, c.settings.ShardServicesOrDefault())
	case c.widest > c.shards:
		return c.widest, "one of its datasets needs that many"
	case bill.Shards(c.load, perShard(c.limits)) < c.shards:
		return c.shards, "it needed more before, and the limit falls slowly"
	}
	return c.shards, "its load needs that many"
}

// saysUnlimited reports whether a tenant's overrides set a limit on its shards to 0.
func saysUnlimited(o adaptive.Override) bool {
	isZero := func(limit *uint64) bool { return limit != nil && *limit == 0 }
	return isZero(o.TenantShards) || isZero(o.IngestionTenantShards)
}

func (c choice) String() string {
	_, why := c.limit()
	return fmt.Sprintf("%s; it sends %.0f KiB/s, and a shard takes %.0f KiB/s",
		why, c.load/1024, perShard(c.limits)/1024)
}

// tenants holds the tenants by name. It is not safe for concurrent use.
type tenants struct {
	byName  map[string]*tenant
	updated planner.Time
	// largeRing means that shards in use have proved the ring's size. raised means that a limit was raised for lack of that.
	largeRing, raised bool
}

// seeShards judges the size of the ring, which only distributors know, by the highest shard in use (invariant
// limits-keep-failover).
func (ts *tenants) seeShards(used []*adaptiveplacement.ShardStats) {
	var highest uint32
	for _, shard := range used {
		highest = max(highest, shard.GetId())
	}
	if ts.raised {
		ts.largeRing = highest >= raisedRing
	} else {
		ts.largeRing = highest >= bill.FailoverRing
	}
}

func (ts *tenants) get(name string) *tenant {
	if ts.byName[name] == nil {
		ts.byName[name] = &tenant{}
	}
	return ts.byName[name]
}

// inherit continues with the limits in an earlier manager's rules.
func (ts *tenants) inherit(rules *adaptiveplacement.PlacementRules) {
	for _, rule := range rules.GetDatasets() {
		if int(rule.GetTenant()) < len(rules.GetTenants()) {
			t := ts.get(rules.GetTenants()[rule.GetTenant()].GetTenantId())
			t.shards = max(t.shards, min(rule.GetTenantShardLimit(), adaptive.MaxShards))
			t.spread = t.shards
		}
	}
}

// dropSamples discards the samples of an update that has failed, because rates of different intervals do not add up.
func (ts *tenants) dropSamples() {
	for _, t := range ts.byName {
		t.sample = 0
	}
}

// limit sets the tenants' limits in the rules, and returns how it chose them. Beyond the given number of tenants, it
// forgets those without a rule.
func (ts *tenants) limit(rules *adaptiveplacement.PlacementRules, now planner.Time, settings *clusterv1.Settings, most int,
	defaults adaptive.Limits, overrides map[string]adaptive.Override,
) map[string]*choice {
	for name, t := range ts.byName {
		t.advance(now.Sub(ts.updated), defaults.With(overrides[name]))
	}
	ts.updated = now
	choices := map[string]*choice{}
	for _, t := range rules.Tenants {
		own := overrides[t.TenantId]
		choices[t.TenantId] = &choice{
			limits: defaults.With(own), settings: settings, unlimited: saysUnlimited(own), smallRing: !ts.largeRing,
		}
	}
	for _, rule := range rules.Datasets {
		c := choices[rules.Tenants[rule.Tenant].TenantId]
		c.widest = max(c.widest, rule.DatasetShardLimit)
		c.services++
	}
	ts.raised = false
	limits := map[string]uint64{}
	for name, c := range choices {
		t := ts.get(name)
		t.spread = bill.ServiceShards(t.spread, float64(c.services), float64(settings.ShardServicesOrDefault()))
		c.tenant = *t
		shards, why := c.limit()
		limits[name] = shards
		ts.raised = ts.raised || why == raisedReason
	}
	for _, rule := range rules.Datasets {
		rule.TenantShardLimit = limits[rules.Tenants[rule.Tenant].TenantId]
	}
	maps.DeleteFunc(ts.byName, func(name string, t *tenant) bool {
		return choices[name] == nil && (t.silent > silentMax || len(ts.byName) > most)
	})
	return choices
}
