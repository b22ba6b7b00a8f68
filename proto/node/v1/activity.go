package nodev1

import (
	"math"
	"time"
)

// LatencyBuckets is the number of buckets in which ActivityResponse counts calls. The last one also has all slower calls.
const LatencyBuckets = 36

const firstLatencyBound = 100 * time.Microsecond

// LatencyBound returns the upper bound of a bucket. It doubles with every second bucket.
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

// Add adds the sizes of another part of the same tenant.
func (s *TenantSize) Add(other *TenantSize) {
	s.Blocks += other.GetBlocks()
	s.ObjectBytes += other.GetObjectBytes()
	s.RecentBytes += other.GetRecentBytes()
}
