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
	// A shard is shared if at least SharedServices services send to it. Its jobs then wait as long as those of a quiet
	// shard, for about SharedSegments segments. That saves each tenant blocks, and each service's queries datasets.
	SharedServices, SharedSegments = 5, 72
	// LargeJobBytes is the size up to which a job grows beyond its default number of segments. Workers hold segments in
	// memory, and merges have the same bound.
	LargeJobBytes = 128 << 20
)

// Shards returns the number of shards for a tenant's load, given the load that one shard takes. It is a power of two,
// so that it seldom changes.
func Shards(load, perShard float64) uint64 {
	return 1 << bits.Len64(uint64(min(max(0, load)/perShard, math.MaxInt32)))
}

// Senders are the services of one tenant on one shard.
type Senders struct {
	Services float64
	// Rate is in how many segments a service appears per second, and Bytes is how many bytes it adds per second.
	Rate, Bytes float64
}

// silent returns the probability that no service sends in some seconds. Services send at regular intervals.
func (s Senders) silent(seconds float64) float64 {
	return math.Pow(max(0, 1-s.Rate*seconds), s.Services)
}

// Objects returns the objects per second that are written for a shard: its segments, and their blocks of all levels.
func Objects(shard []Senders, segment time.Duration, largeJobs bool) float64 {
	// A job that does not fill up starts 36 s after its first segment, with the next poll.
	const jobSegments, jobSecondsMax = 20, 38.5
	// Ten blocks make one of level 2, and ten of those one of level 3.
	const allLevels = 1.11
	empty, bytes, services := 1.0, 0.0, 0.0
	for _, s := range shard {
		empty *= s.silent(segment.Seconds())
		services += s.Services
		bytes += s.Services * s.Bytes
	}
	segments := (1 - empty) / segment.Seconds()
	if segments == 0 {
		return 0
	}
	seconds := jobSegments / segments
	if largeJobs && services >= SharedServices {
		seconds = max(seconds, LargeJobBytes/bytes)
	}
	seconds = min(seconds, jobSecondsMax+1/segments)
	blocks := 0.0
	for _, s := range shard {
		blocks += 1 - s.silent(seconds)
	}
	return segments + allLevels*blocks/seconds
}
