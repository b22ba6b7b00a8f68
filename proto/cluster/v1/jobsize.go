package clusterv1

import (
	"cmp"
	"fmt"
)

// These are the bounds and defaults of the settings job-segments and job-bytes, as they apply to a job that compacts segments.
const (
	// MinJobSegments is both the minimum and the default number of segments in a job. Pyroscope's metastore uses the same number.
	MinJobSegments = 20
	MaxJobSegments = 120
	MinJobBytes    = 1 << 20
	// DefaultJobBytes is the default of job-bytes if job-segments is set above its own default. Otherwise the default is no limit.
	DefaultJobBytes = 512 << 20
)

// JobSegmentsOrDefault returns the number of segments that a compaction job takes.
func (s *Settings) JobSegmentsOrDefault() uint32 { return cmp.Or(s.GetJobSegments(), MinJobSegments) }

// LargeJobs reports whether the cluster chooses the number of segments in a job, up to MaxJobSegments.
func (s *Settings) LargeJobs() bool { return s.GetFewerObjects() && s.GetJobSegments() == 0 }

// JobBytesOrDefault returns the limit on the total object size of a job's segments, or 0 if there is no limit.
func (s *Settings) JobBytesOrDefault() uint64 {
	if s.GetJobBytes() == 0 && s.JobSegmentsOrDefault() > MinJobSegments {
		return DefaultJobBytes
	}
	return s.GetJobBytes()
}

func (s *Settings) checkJobSize(format uint32) error {
	segments := s.JobSegmentsOrDefault()
	switch {
	case s.GetJobSegments() == 0 && s.GetJobBytes() == 0:
		return nil
	case segments < MinJobSegments || segments > MaxJobSegments:
		return fmt.Errorf("job-segments is %d: want %d to %d", segments, MinJobSegments, MaxJobSegments)
	case s.GetJobBytes() != 0 && s.GetJobBytes() < MinJobBytes:
		return fmt.Errorf("job-bytes is %d: want at least 1MiB", s.GetJobBytes())
	}
	return NeedsFormat("setting the size of compaction jobs", FeatureJobSize.Format(), format)
}

// DefaultShardServices is low because Pyroscope reads the services of a block one after another. So each of them adds a
// round trip to the bucket to a flame graph of the whole tenant.
const DefaultShardServices = 10

// ShardServicesOrDefault returns how many services of a tenant the setting fewer-objects puts on one shard.
func (s *Settings) ShardServicesOrDefault() uint32 {
	return cmp.Or(s.GetShardServices(), DefaultShardServices)
}
