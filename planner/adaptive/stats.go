package adaptive

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
)

// Key identifies a tracked byte rate.
type Key struct {
	Tenant, Dataset string
	Shard           uint32
	// Owner is the segment-writer that writes the shard's blocks.
	Owner string
}

func (k Key) compare(other Key) int {
	return cmp.Or(strings.Compare(k.Tenant, other.Tenant), strings.Compare(k.Dataset, other.Dataset),
		cmp.Compare(k.Shard, other.Shard), strings.Compare(k.Owner, other.Owner))
}

func (k Key) dataset() dataset { return dataset{k.Tenant, k.Dataset} }

// dataset identifies a dataset. Dataset names are unique only within a tenant.
type dataset struct{ tenant, name string }

func (d dataset) compare(other dataset) int {
	return cmp.Or(strings.Compare(d.tenant, other.tenant), strings.Compare(d.name, other.name))
}

// source is a Key together with the node that counted bytes for that Key. Each node needs its own moving average: nodes are polled
// at different times, and a shared average would drop the samples that arrive out of order. Moving averages are linear, so the sum
// of the nodes' averages is the Key's total rate.
type source struct {
	by string
	Key
}

type followed struct {
	rate
	updated planner.Time
	// latest is the rate of the last sample alone. The moving average of a new dataset takes minutes to reach it.
	latest float64
}

// Statistics tracks byte rates. It is not safe for concurrent use.
type Statistics struct {
	config     Config
	rates      map[source]*followed
	deviations map[dataset]*rate
	dropped    uint64
}

// NewStatistics returns empty statistics.
func NewStatistics(config Config) *Statistics {
	return &Statistics{config: config, rates: map[source]*followed{}, deviations: map[dataset]*rate{}}
}

// Len returns the number of tracked rates.
func (s *Statistics) Len() int { return len(s.rates) }

// Dropped returns the number of rates that were dropped because of MaxRates.
func (s *Statistics) Dropped() uint64 { return s.dropped }

// Add records the bytes that the given node counted for a key during a time interval. Shard 0 means "no shard" and is ignored.
func (s *Statistics) Add(by string, key Key, bytes uint64, from, to planner.Time) {
	if key.Shard == 0 || bytes == 0 {
		return
	}
	f := s.follow(source{by, key}, to)
	f.latest = float64(bytes) / max(to.Sub(from), resolution).Seconds()
	// Record all bytes at the start of the interval. Reading the rate at the end of the interval then averages them over its length.
	f.add(float64(bytes), from, s.config.Window)
}

// follow returns the tracked rate of a source, and creates it if needed.
func (s *Statistics) follow(of source, now planner.Time) *followed {
	f := s.rates[of]
	if f == nil {
		if len(s.rates)/2 >= s.config.MaxRates {
			s.keepHeaviest(now)
		}
		f = &followed{}
		s.rates[of] = f
	}
	f.updated = max(f.updated, now)
	return f
}

// keepHeaviest drops the lowest rates beyond MaxRates.
func (s *Statistics) keepHeaviest(now planner.Time) {
	excess := len(s.rates) - s.config.MaxRates
	if excess <= 0 {
		return
	}
	type weighed struct {
		*source
		weight float64
	}
	all := make([]weighed, 0, len(s.rates))
	for of, f := range s.rates {
		latest := rate{last: f.updated, mean: f.latest}
		all = append(all, weighed{&of, max(f.at(now, s.config.Window), latest.at(now, s.config.Window))})
	}
	slices.SortFunc(all, func(a, b weighed) int {
		if a.weight != b.weight {
			return cmp.Compare(a.weight, b.weight)
		}
		return cmp.Or(a.compare(b.Key), strings.Compare(a.by, b.by))
	})
	for _, light := range all[:excess] {
		delete(s.rates, *light.source)
	}
	s.dropped += uint64(excess)
}

// Resume initializes the rates from statistics that a previous manager published. No decay is applied for the time since they
// were published, because nobody collected samples during that time. Statistics older than StatsRetention and malformed entries
// are ignored.
func (s *Statistics) Resume(stats *adaptiveplacement.DistributionStats, now planner.Time) {
	created := min(planner.Time(stats.GetCreatedAt()), now)
	if now.Sub(created) > s.config.StatsRetention {
		return
	}
	for _, d := range stats.GetDatasets() {
		if int(d.GetTenant()) >= len(stats.GetTenants()) || len(d.GetShards()) != len(d.GetUsage()) {
			continue
		}
		name := dataset{stats.GetTenants()[d.GetTenant()].GetTenantId(), d.GetName()}
		for i, at := range d.GetShards() {
			if int(at) >= len(stats.GetShards()) {
				continue
			}
			shard := stats.GetShards()[at]
			if shard.GetId() == 0 || d.GetUsage()[i] == 0 {
				continue
			}
			of := source{"", Key{name.tenant, name.name, shard.GetId(), shard.GetOwner()}}
			s.follow(of, now).rate = rate{last: now, mean: float64(d.GetUsage()[i])}
		}
		s.deviations[name] = &rate{last: now, mean: float64(d.GetStdDev())}
	}
}

// Built holds the statistics to publish, and the true standard deviation of each dataset's usages.
type Built struct {
	*adaptiveplacement.DistributionStats
	Deviations []float64
}

// Build drops the rates that have had no sample for too long, and builds statistics from the rest.
func (s *Statistics) Build(now, created planner.Time) Built {
	maps.DeleteFunc(s.rates, func(_ source, f *followed) bool { return now.Sub(f.updated) > s.config.StatsRetention })
	s.keepHeaviest(now)
	sums := map[Key]float64{}
	for of, f := range s.rates {
		sums[of.Key] += f.at(now, s.config.Window)
	}
	keys := slices.SortedFunc(maps.Keys(sums), Key.compare)

	b := &builder{stats: &adaptiveplacement.DistributionStats{CreatedAt: int64(created)}, shards: map[owned]uint32{}}
	built := Built{DistributionStats: b.stats}
	alive := make(map[dataset]*rate, len(s.deviations))
	for len(keys) > 0 {
		name := keys[0].dataset()
		n := 1
		for n < len(keys) && keys[n].dataset() == name {
			n++
		}
		d, usages := b.dataset(keys[:n], sums)
		sigma := deviation(usages)
		d.StdDev = whole(sigma)
		if s.config.Deviation == AsPyroscope {
			r := cmp.Or(s.deviations[name], &rate{})
			r.add(sigma, now, s.config.Window)
			d.StdDev = whole(r.at(now, s.config.Window))
			alive[name] = r
		}
		built.Deviations = append(built.Deviations, sigma)
		keys = keys[n:]
	}
	s.deviations = alive
	return built
}

// builder builds DistributionStats, in which datasets refer to tenants and shards by table index.
type builder struct {
	stats  *adaptiveplacement.DistributionStats
	shards map[owned]uint32
}

type owned struct {
	id    uint32
	owner string
}

// dataset adds one dataset to the statistics, given all keys of that dataset. It returns the new entry and the per-shard usages.
func (b *builder) dataset(keys []Key, sums map[Key]float64) (*adaptiveplacement.DatasetStats, []float64) {
	tenant := keys[0].Tenant
	if n := len(b.stats.Tenants); n == 0 || b.stats.Tenants[n-1].GetTenantId() != tenant {
		b.stats.Tenants = append(b.stats.Tenants, &adaptiveplacement.TenantStats{TenantId: tenant})
	}
	d := &adaptiveplacement.DatasetStats{Tenant: uint32(len(b.stats.Tenants) - 1), Name: keys[0].Dataset}
	usages := make([]float64, 0, len(keys))
	for _, key := range keys {
		shard := owned{key.Shard, key.Owner}
		at, known := b.shards[shard]
		if !known {
			at = uint32(len(b.stats.Shards))
			b.shards[shard] = at
			b.stats.Shards = append(b.stats.Shards, &adaptiveplacement.ShardStats{Id: shard.id, Owner: shard.owner})
		}
		usage := whole(sums[key])
		d.Shards, d.Usage, usages = append(d.Shards, at), append(d.Usage, usage), append(usages, float64(usage))
	}
	b.stats.Datasets = append(b.stats.Datasets, d)
	return d, usages
}

func whole(v float64) uint64 {
	switch {
	case !(v > 0):
		return 0
	case v >= math.MaxInt64:
		return math.MaxInt64
	}
	return uint64(math.Round(v))
}

// Samples less than resolution apart are merged.
const resolution = time.Second

// rate is an exponentially weighted moving average of an amount per second. The zero value is ready to use.
type rate struct {
	last planner.Time
	// mean is the average amount per second, as of the time r.last.
	mean float64
	// sum is the total of the samples taken at or after the time r.last. These samples are not part of r.mean yet.
	sum float64
}

// add records a sample. A sample older than r.last is dropped.
func (r *rate) add(value float64, at planner.Time, halfLife time.Duration) {
	elapsed := at.Sub(r.last)
	if elapsed < 0 {
		return
	}
	if elapsed >= resolution {
		r.mean, r.sum, r.last = r.after(elapsed, halfLife), 0, at
	}
	r.sum += value
}

// at returns the rate at time t.
func (r *rate) at(t planner.Time, halfLife time.Duration) float64 {
	if elapsed := t.Sub(r.last); elapsed >= resolution {
		return r.after(elapsed, halfLife)
	}
	return r.mean
}

func (r *rate) after(elapsed, halfLife time.Duration) float64 {
	tau := max(time.Second, halfLife).Seconds() / math.Ln2
	share := 1 - math.Exp(-elapsed.Seconds()/tau)
	return share*(r.sum/elapsed.Seconds()) + (1-share)*r.mean
}
