// Package bill holds the rules by which the setting fewer-objects saves bucket requests, and predicts those requests.
// docs/bill.md explains both.
package bill

import (
	"math"
	"math/bits"
	"time"
)

const (
	// TenantUnits is the load for which a tenant gets another shard, as a multiple of the load for which a dataset does.
	TenantUnits = 4
	// A job writes one block for each tenant, so only jobs of at least SharedTenants tenants wait. With fewer, that would
	// save less than a sixth of a busy shard's objects.
	SharedTenants = 5
	// FailoverRing is the smallest number of shards with which every limit leaves a tenant a second segment-writer.
	FailoverRing = 5
)

// Shards returns the number of shards for a tenant's load, given the load that one shard takes. It is a power of two,
// so that it seldom changes.
func Shards(load, perShard float64) uint64 {
	return 1 << bits.Len64(uint64(min(max(0, load)/perShard, math.MaxInt32)))
}

// ServiceShards returns the number of shards for a tenant's services, given the current number. A shard takes a fifth
// more services before the number rises, so that an occasional service does not change it.
func ServiceShards(current uint64, services, perShard float64) uint64 {
	enough := Shards(services-1, perShard)
	crowded := Shards(services-1, perShard+math.Floor(perShard/5))
	return min(enough, max(current, crowded))
}

// WithFailover raises a tenant's limit so that it is safe in a ring of fewer than FailoverRing shards.
//
// When a writer fails, a distributor tries the dataset's shards, then the rest of the tenant's, then the rest of the
// ring. But it skips a rest that is a single shard. So two shards of three, or three of four, can leave it no writer.
func WithFailover(shards uint64) uint64 {
	if shards > 1 {
		return max(shards, FailoverRing-1)
	}
	return shards
}

// Senders are the services of one tenant on one shard.
type Senders struct {
	Services float64
	// Rate is in how many segments a service appears per second. Bytes is how many bytes it adds per second, and Samples
	// is their SampleBytes.
	Rate, Bytes, Samples float64
	// Heaviest is the highest ServiceMemory that one of the services adds per second.
	Heaviest float64
}

// silent returns the probability that no service sends in some seconds. Services send at regular intervals.
func (s Senders) silent(seconds float64) float64 {
	return math.Pow(max(0, 1-s.Rate*seconds), s.Services)
}

// Segments predicts the segments per second of a shard. All services send within the same share of the time, which is
// small if their agents follow the clock.
func Segments(shard []Senders, flush time.Duration, share float64) float64 {
	empty := 1.0
	for _, s := range shard {
		empty *= s.silent(flush.Seconds() / share)
	}
	return share * (1 - empty) / flush.Seconds()
}

// Objects returns the objects per second that are written for a shard: its segments, and their blocks of all levels.
func Objects(shard []Senders, segments float64, largeJobs bool) float64 {
	// A job that does not fill up starts 36 s after its first segment, with the next poll.
	const jobSegments, jobSecondsMax = 20, 38.5
	// Ten blocks make one of level 2, and ten of those one of level 3.
	const allLevels = 1.11
	if segments == 0 {
		return 0
	}
	seconds := jobSegments / segments
	if largeJobs && len(shard) >= SharedTenants {
		seconds = max(seconds, weightOfSecond(shard).Room())
	}
	seconds = min(seconds, jobSecondsMax+1/segments)
	blocks := 0.0
	for _, s := range shard {
		blocks += 1 - s.silent(seconds)
	}
	return segments + allLevels*blocks/seconds
}

func weightOfSecond(shard []Senders) (w Weight) {
	for _, s := range shard {
		w.Sources += s.Services * s.Bytes * SourceMemory(1)
		w.Service = max(w.Service, s.Heaviest)
		w.Tenant = max(w.Tenant, s.Services*s.Samples)
	}
	return w
}
