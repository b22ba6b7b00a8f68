package scanner

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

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
	rulesVersion = 4
)

// basis is a checksum of the settings on which a scan depends.
func (s *search) basis() uint64 {
	sum := xxhash.New()
	fmt.Fprintln(sum, rulesVersion, s.bounds, s.periods.Default, s.periods.Overrides)
	return sum.Sum64()
}

// keep stores a finished scan.
func (s *search) keep(start uint64, done *scan, sizes []byte) error {
	if s.partitions[start].changed || s.held || !clusterv1.FeatureKeptScans.In(s.format) {
		return nil
	}
	group := kept.Group{Inspect: s.group.Inspect, Propose: s.propose}
	err := group.Store(statemachine.SizeScan(start), done.from, sizes)
	if err != nil || done.passing || done.rows < keptRowsMin {
		return err
	}
	result := &nodev1.MergeScan{Basis: s.basis(), Expires: int64(done.expires), Waiting: done.tenants, Counts: proto.CloneOf(done.totals)}
	result.Counts.ProtoReflect().SetUnknown(done.byTenant) // This adds the tenants without decoding them.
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
		if stored == nil || result.UnmarshalVT(stored) != nil || result.Basis != basis || result.Counts == nil {
			continue
		}
		sizes, err := v.KeptSizes(start)
		if err != nil {
			return err
		}
		p.changed = false
		p.last = &scan{expires: planner.Time(result.Expires), tenants: result.Waiting, rows: keptRowsMin}
		if sizes != nil {
			p.last.holdSizes(sizes, s.tenantsKept())
		}
		if p.last.byTenant, err = (&nodev1.MergeStatus{Tenants: result.Counts.Tenants}).MarshalVT(); err != nil {
			return err
		}
		p.last.totals, result.Counts.Tenants = result.Counts, nil
	}
	return nil
}
