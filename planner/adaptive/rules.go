package adaptive

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
)

// Ruler turns successive statistics into placement rules. It is not safe for concurrent use.
type Ruler struct {
	config   Config
	datasets map[dataset]*ruled
	dropped  uint64
}

// ruled is the Ruler's state for one dataset.
type ruled struct {
	allocation
	// updated is when the dataset last appeared in the statistics.
	updated planner.Time
	// usage is the dataset's bytes per second at that time.
	usage uint64
	// These fields hold the dataset's latest rule, which may come from a previous Ruler.
	tenantShards, datasetShards uint64
	balancing                   adaptiveplacement.LoadBalancing
}

// NewRuler returns a Ruler that continues from the given earlier rules, which may be nil. Malformed rules are skipped.
//
// An inherited rule keeps its shard count for at least one decay window (Limits.DecayWindow) after the earlier rules were created.
// Its expiry timer restarts now, because the rule could not be renewed while no Ruler was running.
func NewRuler(config Config, before *adaptiveplacement.PlacementRules, now planner.Time) *Ruler {
	r := &Ruler{config: config, datasets: map[dataset]*ruled{}}
	created := min(planner.Time(before.GetCreatedAt()), now)
	for _, rule := range before.GetDatasets() {
		if int(rule.GetTenant()) >= len(before.GetTenants()) {
			continue
		}
		r.datasets[dataset{before.GetTenants()[rule.GetTenant()].GetTenantId(), rule.GetName()}] = &ruled{
			allocation: resume(rule.GetDatasetShardLimit(), created), updated: now,
			tenantShards: rule.GetTenantShardLimit(), datasetShards: rule.GetDatasetShardLimit(), balancing: rule.GetLoadBalancing(),
		}
	}
	return r
}

// Dropped returns the number of rules that were dropped because of MaxRules.
func (r *Ruler) Dropped() uint64 { return r.dropped }

// Build computes rules from statistics. A dataset that is no longer in the statistics keeps its rule until the rule expires.
func (r *Ruler) Build(stats *adaptiveplacement.DistributionStats, now planner.Time, limits func(tenant string) Limits) *adaptiveplacement.PlacementRules {
	maps.DeleteFunc(r.datasets, func(_ dataset, d *ruled) bool { return now.Sub(d.updated) > r.config.RulesRetention })
	b := &rulesBuilder{rules: &adaptiveplacement.PlacementRules{CreatedAt: stats.GetCreatedAt()}, tenants: map[string]uint32{}}
	seen := map[dataset]bool{}
	for _, d := range stats.GetDatasets() {
		name := nameOf(stats, d)
		if r.datasets[name] == nil {
			r.datasets[name] = &ruled{}
		}
		seen[name] = true
		r.datasets[name].decide(d, now, limits(name.tenant))
	}
	r.keepHeaviest()
	for _, d := range stats.GetDatasets() {
		name := nameOf(stats, d)
		if own := r.datasets[name]; own != nil {
			b.add(name, own)
		}
	}
	absent := slices.DeleteFunc(slices.Collect(maps.Keys(r.datasets)), func(name dataset) bool { return seen[name] })
	slices.SortFunc(absent, dataset.compare)
	for _, name := range absent {
		b.add(name, r.datasets[name])
	}
	return b.rules
}

func nameOf(stats *adaptiveplacement.DistributionStats, d *adaptiveplacement.DatasetStats) dataset {
	return dataset{stats.GetTenants()[d.GetTenant()].GetTenantId(), d.GetName()}
}

func (d *ruled) decide(stats *adaptiveplacement.DatasetStats, now planner.Time, limits Limits) {
	d.updated = now
	d.tenantShards = limits.TenantShards
	d.usage = total(stats.GetUsage())
	d.datasetShards = d.observe(d.usage, now, limits)
	d.balancing = balance(d.balancing, stats, d.datasetShards, limits)
}

// keepHeaviest drops the rules beyond MaxRules that matter least. A dataset without a rule gets one shard by default, so
// these are the rules with the fewest shards, and among those the rules of absent and of light datasets.
func (r *Ruler) keepHeaviest() {
	excess := len(r.datasets) - r.config.MaxRules
	if excess <= 0 {
		return
	}
	type named struct {
		dataset
		*ruled
	}
	all := make([]named, 0, len(r.datasets))
	for name, d := range r.datasets {
		all = append(all, named{name, d})
	}
	slices.SortFunc(all, func(a, b named) int {
		return cmp.Or(cmp.Compare(a.datasetShards, b.datasetShards), cmp.Compare(a.updated, b.updated),
			cmp.Compare(a.usage, b.usage), a.compare(b.dataset))
	})
	for _, light := range all[:excess] {
		delete(r.datasets, light.dataset)
	}
	r.dropped += uint64(excess)
}

type rulesBuilder struct {
	rules   *adaptiveplacement.PlacementRules
	tenants map[string]uint32
}

func (b *rulesBuilder) add(name dataset, d *ruled) {
	tenant, known := b.tenants[name.tenant]
	if !known {
		tenant = uint32(len(b.rules.Tenants))
		b.tenants[name.tenant] = tenant
		b.rules.Tenants = append(b.rules.Tenants, &adaptiveplacement.TenantPlacement{TenantId: name.tenant})
	}
	b.rules.Datasets = append(b.rules.Datasets, &adaptiveplacement.DatasetPlacement{
		Tenant: tenant, Name: name.name, TenantShardLimit: d.tenantShards, DatasetShardLimit: d.datasetShards, LoadBalancing: d.balancing,
	})
}

// maxMultiplier caps the factor by which a burst amplifies each increase in shards.
const maxMultiplier = 16

// allocation tracks the number of shards of one dataset over time. The number rises with usage immediately, and falls slowly.
// When it rises repeatedly, as during the rollout of a service, extra shards are added in advance, so that the dataset is not
// redistributed at each step. The zero value is ready to use.
type allocation struct {
	// shards is the shard count that the method observe last returned.
	shards uint64
	// multiplier is the factor by which each increase in shards is enlarged while increases follow each other closely.
	multiplier uint64
	burst      planner.Time // time of the last increase
	// previousMin is the highest shard count that the dataset needed in the previous decay window, and currentMin is the same for
	// the current window. Both are lower bounds for the dataset's shard count.
	previousMin, currentMin uint64
	decay                   planner.Time // start of the current decay window
}

// resume returns an allocation that starts at an earlier shard count. If it started at zero, the first call of observe would look
// like growth, and the second call like a burst.
func resume(shards uint64, since planner.Time) allocation {
	shards = min(shards, MaxShards)
	return allocation{shards: shards, currentMin: shards, decay: since}
}

// observe returns the number of shards for a usage, in bytes per second.
func (a *allocation) observe(usage uint64, now planner.Time, limits Limits) uint64 {
	target := needed(usage, limits.UnitBytes)
	if target > a.shards {
		target = a.grow(target, now, limits)
	}
	if now.Sub(a.decay) >= limits.DecayWindow {
		a.previousMin, a.currentMin, a.decay = a.currentMin, target, now
	}
	a.currentMin = max(a.currentMin, target)
	a.shards = max(1, min(limits.MaxDatasetShards, max(limits.MinDatasetShards, a.previousMin, a.currentMin)))
	return a.shards
}

func (a *allocation) grow(target uint64, now planner.Time, limits Limits) uint64 {
	if now.Sub(a.burst) < limits.BurstWindow {
		a.multiplier = min(max(1, a.multiplier)*2, maxMultiplier)
		target = min(2*target, target+(target-a.shards)*a.multiplier)
	} else {
		a.multiplier = 1
	}
	a.burst = now
	return min(target, MaxShards)
}

// needed returns the number of shards required for a usage. The parameter unit is the bytes per second that one shard takes.
func needed(usage, unit uint64) uint64 {
	if unit == 0 {
		return 1
	}
	return min(usage/unit, MaxShards-1) + 1
}

// total returns the sum of the usages, saturating instead of overflowing.
func total(usages []uint64) uint64 {
	var sum uint64
	for _, usage := range usages {
		if usage > math.MaxUint64-sum {
			return math.MaxUint64
		}
		sum += usage
	}
	return sum
}

// Skewed reports whether fingerprint balancing loads a dataset's shards so unevenly that round-robin is better.
//
// The parameter shards is the number of shards that the dataset should have. If the dataset uses far more or far fewer shards, it
// is still being redistributed. Its per-shard usages then mean little, so the result is false. The result is also false if no shard
// has a high usage: round-robin makes queries and compaction more expensive, so it is used only to relieve a busy shard.
func Skewed(usages []uint64, deviation float64, shards, unit uint64) bool {
	if len(usages) < 2 || shards == 0 {
		return false
	}
	if ratio := float64(len(usages)) / float64(shards); ratio > 2 || ratio < 0.5 {
		return false
	}
	var most, sum float64
	for _, usage := range usages {
		most, sum = max(most, float64(usage)), sum+float64(usage)
	}
	if most < 2*float64(unit) || sum == 0 {
		return false
	}
	return deviation/(sum/float64(len(usages))) >= 0.5
}

// balance chooses a dataset's load balancing strategy, given its previous one.
func balance(before adaptiveplacement.LoadBalancing, stats *adaptiveplacement.DatasetStats, shards uint64, limits Limits) adaptiveplacement.LoadBalancing {
	switch {
	case limits.LoadBalancing == Fingerprint:
	case limits.LoadBalancing == RoundRobin, before == adaptiveplacement.LoadBalancing_LOAD_BALANCING_ROUND_ROBIN,
		Skewed(stats.GetUsage(), float64(stats.GetStdDev()), shards, limits.UnitBytes):
		return adaptiveplacement.LoadBalancing_LOAD_BALANCING_ROUND_ROBIN
	}
	return adaptiveplacement.LoadBalancing_LOAD_BALANCING_FINGERPRINT
}

// deviation returns the population standard deviation of the values.
func deviation(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	var sum, squares float64
	for _, v := range values {
		sum += v
	}
	mean := sum / float64(len(values))
	for _, v := range values {
		squares += (v - mean) * (v - mean)
	}
	return math.Sqrt(squares / float64(len(values)))
}
