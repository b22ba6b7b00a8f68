package clusterv1

import (
	"cmp"
	"fmt"
)

// These are the bounds of the setting merge-dataset-bytes, and its value in a new cluster.
const (
	MinMergeDatasetBytes     = 1 << 20
	DefaultMergeDatasetBytes = 32 << 20
	MaxMergeDatasetBytes     = 128 << 20
)

// MergeDatasetBound returns the value of the setting merge-dataset-bytes. An upgraded cluster has the smallest one.
func (s *Settings) MergeDatasetBound() uint64 {
	return cmp.Or(s.GetMergeDatasetBytes(), MinMergeDatasetBytes)
}

func (s *Settings) checkMergeBound(format uint32) error {
	switch bound := s.GetMergeDatasetBytes(); {
	case bound == 0:
		return nil
	case bound < MinMergeDatasetBytes || bound > MaxMergeDatasetBytes:
		return fmt.Errorf("merge-dataset-bytes is %d: want 1MiB to 128MiB", bound)
	}
	return NeedsFormat("merge-dataset-bytes", FeatureLargeMerges.Format(), format)
}
