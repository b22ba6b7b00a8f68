package estimate

import (
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/bill"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// These are Pyroscope's defaults.
	pushInterval, segmentDuration = 15 * time.Second, 500 * time.Millisecond
	// Some agents all upload in the same second of every ten. A shard's segments show its rate only if they cover
	// measuredSpan, which a busy shard reaches before each job.
	measuredSpan = 7 * time.Second
	// A shard whose segments cover less time has a rate only if it has burstSegments of them.
	burstSegments = 6
	// A shard is idle if its last segment is older than idleAfter.
	idleAfter = 2 * pushInterval
)

// traffic holds the blocks of the last minute, by shard. All blocks show which services send to a shard, and the segments
// show how often and how much.
type traffic map[uint32]*shardTraffic

type shardTraffic struct {
	// segments are consecutive, because compaction takes the oldest.
	segments []ulid.ULID
	services map[serviceKey]*serviceTraffic
}

type serviceKey struct{ tenant, name string }

// serviceTraffic adds up a service's datasets in the segments of one shard.
type serviceTraffic struct{ datasets, bytes, samples, memory float64 }

// add takes a block. It may come again with the datasets of other tenants.
func (t traffic) add(block *metastorev1.BlockMeta) {
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return
	}
	if t[block.GetShard()] == nil {
		t[block.GetShard()] = &shardTraffic{services: map[serviceKey]*serviceTraffic{}}
	}
	shard, segment := t[block.GetShard()], block.GetCompactionLevel() == 0
	if at, known := slices.BinarySearchFunc(shard.segments, id, ulid.ULID.Compare); segment && !known {
		shard.segments = slices.Insert(shard.segments, at, id)
	}
	for _, d := range block.GetDatasets() {
		key := serviceKey{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
		if key.name == "" { // This is the tenant's index.
			continue
		}
		if shard.services[key] == nil {
			shard.services[key] = &serviceTraffic{}
		}
		if segment {
			shard.services[key].add(d)
		}
	}
}

func (s *serviceTraffic) add(d *metastorev1.Dataset) {
	profiles := profileBytes(d)
	s.datasets++
	s.bytes += float64(d.GetSize())
	s.samples += bill.SampleBytes(profiles)
	s.memory += bill.ServiceMemory(d.GetSize() - profiles)
}

// profileBytes returns the size of a dataset's table of profiles.
func profileBytes(d *metastorev1.Dataset) uint64 {
	if offsets := d.GetTableOfContents(); len(offsets) > 1 {
		return min(d.GetSize(), offsets[1]-offsets[0])
	}
	return 0
}

// keepLonger takes the shards whose segments cover more time in a later listing.
func (t traffic) keepLonger(later traffic) {
	for number, shard := range later {
		if t[number] == nil || shard.span() >= t[number].span() {
			t[number] = shard
		}
	}
}

// measured reports whether further listings would show little more.
func (t traffic) measured(now time.Time) bool {
	for _, shard := range t {
		n := len(shard.segments)
		if n > 0 && shard.span() < measuredSpan && now.Sub(shard.segments[n-1].Timestamp()) < idleAfter {
			return false
		}
	}
	return true
}

func (s *shardTraffic) span() time.Duration {
	if len(s.segments) == 0 {
		return 0
	}
	return s.between(0, len(s.segments)-1)
}

func (s *shardTraffic) between(i, j int) time.Duration {
	return s.segments[j].Timestamp().Sub(s.segments[i].Timestamp())
}

// rate returns the shard's segments per second, or 0 if there are too few. It counts up to the last long gap, so that
// each burst of segments counts with the silence after it.
func (s *shardTraffic) rate() float64 {
	if len(s.segments) < burstSegments && s.span() < measuredSpan { // A few services may have sent together by chance.
		return 0
	}
	var longest time.Duration
	last := 0
	for i := 1; i < len(s.segments); i++ {
		gap := s.between(i-1, i)
		longest = max(longest, gap)
		if gap >= longest/2 {
			last = i
		}
	}
	if longest == 0 {
		return 0
	}
	if s.between(0, last) < s.span()/2 { // A single pause is no pattern.
		last = len(s.segments) - 1
	}
	return float64(last) / s.between(0, last).Seconds()
}

// seconds returns the time that the shard's segments stand for.
func (s *shardTraffic) seconds() float64 {
	if rate := s.rate(); rate > 0 {
		return float64(len(s.segments)) / rate
	}
	return 0
}

// segmentsPerSecond returns the measured rate of all shards.
func (t traffic) segmentsPerSecond() (sum float64) {
	for _, shard := range t {
		sum += shard.rate()
	}
	return sum
}

// flushInterval returns the segment-writers' setting, which the shortest gaps between segments show.
func (t traffic) flushInterval() time.Duration {
	gaps := []time.Duration{0}
	for _, shard := range t {
		for i := 1; i < len(shard.segments); i++ {
			gaps = append(gaps, shard.between(i-1, i))
		}
	}
	slices.Sort(gaps)
	return max(segmentDuration, gaps[len(gaps)/8].Round(segmentDuration))
}
