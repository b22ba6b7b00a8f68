package merger

import (
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// This file stores finished scans in the group, so that a new leader reads only the partitions that have changed
// (invariant new-leaders-read-only-changes).

const (
	// A scan of fewer than keptRowsMin rows is cheaper to repeat than to store.
	keptRowsMin = 100
	// rulesVersion must grow when compaction.PlanMerges changes its plans.
	rulesVersion = 1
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

// keep stores a finished scan. The state machine notices the changes after the announcement, and the leader those before.
func (s *search) keep(start uint64, done *scan) error {
	// Failures are counted by each leader, and the jobs of a scan are about to change the partition.
	passing := done.skipped || done.failed > 0 || done.creates && done.waiting > 0
	if passing || s.partitions[start].changed || done.rows < keptRowsMin || s.held || !clusterv1.FeatureKeptScans.In(s.format) {
		return nil
	}
	kept := &raftlogv1.KeptScan{Partition: start, From: done.from}
	command := groups.Command{Kind: raftlogv1.Kind_KIND_KEEP_SCAN, Payload: kept}
	if _, err := s.propose(command); err != nil {
		return err
	}
	changed := false
	err := s.group.Inspect(func(v statemachine.View) error {
		changed = slices.Contains(v.ChangedAfter(done.from), start)
		return nil
	})
	if changed || err != nil {
		return err
	}
	result := &nodev1.MergeScan{Basis: s.basis(), Expires: int64(done.expires), Waiting: done.tenants, Counts: &nodev1.MergeStatus{
		BlocksWaiting: done.waiting, BytesWaiting: done.waitingBytes, BlocksTooLarge: done.tooLarge, BlocksTooFew: done.tooFew,
		BlocksExpiring: done.expiring, Tenants: done.byTenant.Sorted(), TenantsTruncated: done.truncated,
	}}
	if kept.Result, err = result.MarshalVT(); err == nil {
		_, err = s.propose(command)
	}
	return err
}

// adopt takes over the scans of earlier leaders that are still valid.
func (s *search) adopt(v statemachine.View) error {
	basis := s.basis()
	for start, p := range s.partitions {
		stored, err := v.KeptScan(start)
		if err != nil {
			return err
		}
		kept := &nodev1.MergeScan{}
		if stored == nil || kept.UnmarshalVT(stored) != nil || kept.Basis != basis {
			continue
		}
		c := kept.GetCounts()
		p.changed = false
		p.last = &scan{expires: planner.Time(kept.Expires), tenants: kept.Waiting, counts: counts{
			waiting: c.GetBlocksWaiting(), waitingBytes: c.GetBytesWaiting(), tooLarge: c.GetBlocksTooLarge(), tooFew: c.GetBlocksTooFew(),
			expiring: c.GetBlocksExpiring(), byTenant: nodev1.TenantsMerging{}, truncated: c.GetTenantsTruncated(),
		}}
		for _, t := range c.GetTenants() {
			p.last.byTenant.Add(t)
		}
	}
	return nil
}
