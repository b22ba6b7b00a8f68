package nodev1

import (
	"math"
	"time"
)

// LatencyBuckets is the number of buckets in the latency histogram of ActivityResponse. The last bucket also counts all calls that are
// slower than its upper bound.
const LatencyBuckets = 36

const firstLatencyBound = 100 * time.Microsecond

// LatencyBound returns the upper bound of a latency bucket. The bound doubles every two buckets.
func LatencyBound(bucket int) time.Duration {
	return time.Duration(float64(firstLatencyBound) * math.Exp2(float64(bucket)/2))
}

// LatencyBucket returns the bucket of a call that took this long.
func LatencyBucket(took time.Duration) int {
	if took <= firstLatencyBound {
		return 0
	}
	return min(int(math.Ceil(2*math.Log2(float64(took)/float64(firstLatencyBound)))), LatencyBuckets-1)
}

// SizeKey identifies the data that a TenantSize counts.
type SizeKey struct {
	Tenant, Service string
	Day             int64
}

// Add adds the sizes that were reported for another part of the same tenant's data.
func (s *TenantSize) Add(other *TenantSize) {
	s.Blocks += other.GetBlocks()
	s.ObjectBytes += other.GetObjectBytes()
	s.RecentBytes += other.GetRecentBytes()
	s.RecentSeconds = max(s.RecentSeconds, other.GetRecentSeconds())
}

// LimitShare returns the part of its size limit that a tenant uses, or 0 without a limit.
func (s *TenantSize) LimitShare() float64 {
	if s.GetSizeLimit() == 0 {
		return 0
	}
	return float64(s.ObjectBytes) / float64(s.SizeLimit)
}

// LimitDays returns how many days of data fit into a tenant's size limit at its recent rate, or 0 if it has no recent data.
func (s *TenantSize) LimitDays() float64 {
	if s.GetRecentBytes() == 0 {
		return 0
	}
	return float64(s.SizeLimit) / float64(s.RecentBytes) * float64(s.RecentSeconds) / (24 * 60 * 60)
}
