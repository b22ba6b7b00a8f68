package scanner

import (
	"cmp"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// This file explains which blocks are not merged, and why.

const (
	// A group's partitions together keep the figures of figuresKept tenants in memory, in about 25 MB. Each keeps at least 256
	// tenants and at most tenantsKept. A move has a partition with more tenants scanned again.
	figuresKept, tenantsKept = 1 << 19, 8192
	// slotWait is how long merges may wait for a worker before the status says so. A worker polls every 5 s.
	slotWait = time.Minute
)

// counts holds the unmerged blocks of a partition. It does not change.
type counts struct {
	totals *nodev1.MergeStatus
	// byTenant is an encoded MergeStatus with only the tenants, which takes a seventh of the memory.
	byTenant []byte
}

// unmerged collects the figures of tenants, which must come one after the other. Their BytesSaved holds the bytes that wait.
type unmerged []*nodev1.TenantMerging

func (u *unmerged) of(tenant string) *nodev1.TenantMerging {
	if len(*u) == 0 || (*u)[len(*u)-1].Tenant != tenant {
		*u = append(*u, &nodev1.TenantMerging{Tenant: tenant})
	}
	return (*u)[len(*u)-1]
}

// tenantsKept returns how many tenants each partition may keep.
func (s *search) tenantsKept() int {
	return min(max(256, figuresKept/max(1, len(s.partitions))), tenantsKept)
}

func (u unmerged) sum(kept int) (c counts, err error) {
	u = slices.DeleteFunc(u, func(t *nodev1.TenantMerging) bool { return t.Unmerged() == 0 })
	c.totals = &nodev1.MergeStatus{Counted: true, TenantsTruncated: len(u) > kept}
	for _, t := range u {
		c.totals.BlocksWaiting += t.BlocksWaiting
		c.totals.BytesWaiting += uint64(t.BytesSaved)
		c.totals.BlocksFailed += t.BlocksFailed
		c.totals.BlocksTooLarge += t.BlocksTooLarge
		c.totals.BlocksTooFew += t.BlocksTooFew
		c.totals.BlocksExpiring += t.BlocksExpiring
	}
	if c.totals.TenantsTruncated {
		slices.SortStableFunc(u, func(a, b *nodev1.TenantMerging) int { return cmp.Compare(b.Unmerged(), a.Unmerged()) })
		u = u[:kept]
	}
	c.byTenant, err = (&nodev1.MergeStatus{Tenants: u}).MarshalVT()
	return c, err
}

func (c counts) decode() (unmerged, error) {
	status := &nodev1.MergeStatus{}
	err := status.UnmarshalVT(c.byTenant)
	return status.Tenants, err
}

// noteHindrance finds out why no merge runs, given the group's merges that wait for a worker and those that run.
func (s *search) noteHindrance(v statemachine.View, waiting, running int) {
	if waiting == 0 || running > 0 || s.lastRan.IsZero() {
		s.lastRan = s.now
	}
	switch {
	case v.Paused:
		s.hindrance = "compaction is paused"
	case s.held:
		s.hindrance = "a restore is unfinished, or the cluster does not own the bucket"
	case len(v.Moves) > 0:
		s.hindrance = "a range is being moved"
	case s.now.Sub(s.lastRan) >= slotWait:
		s.hindrance = "no spare slot: the compaction-workers are busy, or none is running"
	default:
		s.hindrance = ""
	}
}

// report is what a leader knows about its group after a pass.
type report struct {
	totals *nodev1.MergeStatus
	// partitions holds the figures by tenant. They are added up only if somebody asks.
	partitions []counts
}

// report adds up the last scans.
func (s *search) report() report {
	status := &nodev1.MergeStatus{Counted: true, BlocksSaved: s.saved.GetBlocks(), BytesSaved: s.saved.GetBytes()}
	var partitions []counts
	for start, p := range s.partitions {
		if p.last != nil {
			status.AddGroup(p.last.totals)
			status.Counted = status.Counted && p.moved == nil
			partitions = append(partitions, p.last.counts)
		} else if s.now.Sub(endOf(start)) >= compaction.MergeAfter {
			status.Counted = false
		}
	}
	if s.enabled && status.BlocksWaiting > 0 {
		status.Hindrance = s.hindrance
	}
	return report{status, partitions}
}

// tenants returns the largest tenants, with their unmerged blocks and their savings.
func (r report) tenants(v statemachine.View, limit int) (listed []*nodev1.TenantMerging, truncated bool, err error) {
	all := nodev1.TenantsMerging{}
	for _, partition := range r.partitions {
		tenants, err := partition.decode()
		if err != nil {
			return nil, false, err
		}
		for _, t := range tenants {
			t.BytesSaved = 0
			all.Add(t)
		}
	}
	err = v.EachTenantsSavings(func(tenant string, saved *raftlogv1.MergeSavings) {
		all.Add(&nodev1.TenantMerging{Tenant: tenant, BlocksSaved: saved.GetBlocks(), BytesSaved: saved.GetBytes()})
	})
	listed, truncated = all.Largest(limit)
	return listed, truncated, err
}
