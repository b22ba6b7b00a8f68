package merger

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/kept"
	"github.com/skerrydb/skerry/statemachine"
)

// This file stores finished scans in the group, so that a new leader reads only the partitions that have changed
// (invariant new-leaders-read-only-changes).

const (
	// A scan of fewer than keptRowsMin rows is cheaper to repeat than to store.
	keptRowsMin = 100
	// rulesVersion must grow when compaction.PlanMerges changes its plans, or a scan stores more.
	rulesVersion = 3
)

// basis is a checksum of the settings and ranges on which a scan depends.
func (s *search) basis() uint64 {
	sum := xxhash.New()
	fmt.Fprintln(sum, rulesVersion, s.bounds, s.periods.Default, s.periods.Overrides)
	for _, r := range s.ranges {
		fmt.Fprintln(sum, r.GetRangeId(), r.GetEpoch())
	}
	return sum.Sum64()
}

// keep stores a finished scan.
func (s *search) keep(start uint64, done *scan) error {
	sizes, err := done.sizes.Encode(s.ranges)
	done.sizes = statemachine.SizeCount{}
	if err != nil || s.partitions[start].changed || s.held || !clusterv1.FeatureKeptScans.In(s.format) {
		return err
	}
	group := kept.Group{Inspect: s.group.Inspect, Propose: s.propose}
	if err := group.Store(statemachine.SizeScan(start), done.from, sizes); err != nil {
		return err
	}
	// Failures are counted by each leader, and the jobs of a scan are about to change the partition.
	passing := done.skipped || done.failed > 0 || done.creates && done.waiting > 0
	if passing || done.rows < keptRowsMin {
		return nil
	}
	result := &nodev1.MergeScan{Basis: s.basis(), Expires: int64(done.expires), Waiting: done.tenants, Counts: &nodev1.MergeStatus{
		BlocksWaiting: done.waiting, BytesWaiting: done.waitingBytes, BlocksTooLarge: done.tooLarge, BlocksTooFew: done.tooFew,
		BlocksExpiring: done.expiring, Tenants: done.byTenant.Sorted(), TenantsTruncated: done.truncated,
	}}
	encoded, err := result.MarshalVT()
	if err != nil {
		return err
	}
	return group.Store(statemachine.MergeScan(start), done.from, encoded)
}

// adopt takes over the scans of earlier leaders that are still valid.
func (s *search) adopt(v statemachine.View) error {
	basis := s.basis()
	for start, p := range s.partitions {
		stored, err := v.KeptScan(statemachine.MergeScan(start))
		if err != nil {
			return err
		}
		result := &nodev1.MergeScan{}
		if stored == nil || result.UnmarshalVT(stored) != nil || result.Basis != basis {
			continue
		}
		c := result.GetCounts()
		p.changed = false
		p.last = &scan{expires: planner.Time(result.Expires), tenants: result.Waiting, counts: counts{
			waiting: c.GetBlocksWaiting(), waitingBytes: c.GetBytesWaiting(), tooLarge: c.GetBlocksTooLarge(), tooFew: c.GetBlocksTooFew(),
			expiring: c.GetBlocksExpiring(), byTenant: nodev1.TenantsMerging{}, truncated: c.GetTenantsTruncated(),
		}}
		for _, t := range c.GetTenants() {
			p.last.byTenant.Add(t)
		}
	}
	return nil
}
