package merger

import (
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// This file explains which blocks are not merged, and why.

const (
	// tenantsKept is the number of tenants whose figures a partition keeps at least. It keeps at most twice as many.
	tenantsKept = 128
	// slotWait is how long merges may wait for a worker before the status says so. A worker polls every 5 s.
	slotWait = time.Minute
)

// counts holds the unmerged blocks of a partition. It does not change once its scan is complete.
type counts struct {
	waiting, waitingBytes, failed, tooLarge, tooFew, expiring uint64
	// byTenant has the tenants with the most such blocks. truncated is set if others were dropped.
	byTenant  nodev1.TenantsMerging
	truncated bool
}

func (c *counts) add(t *nodev1.TenantMerging) {
	if t.Unmerged() == 0 {
		return
	}
	c.waiting += t.BlocksWaiting
	c.failed += t.BlocksFailed
	c.tooLarge += t.BlocksTooLarge
	c.tooFew += t.BlocksTooFew
	c.expiring += t.BlocksExpiring
	if c.byTenant == nil {
		c.byTenant = nodev1.TenantsMerging{}
	}
	if c.byTenant.Add(t); len(c.byTenant) > 2*tenantsKept {
		c.truncated = true
		for _, dropped := range c.byTenant.Sorted()[tenantsKept:] {
			delete(c.byTenant, dropped.Tenant)
		}
	}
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
	partitions []nodev1.TenantsMerging
}

// report adds up the last scans.
func (s *search) report() report {
	status := &nodev1.MergeStatus{Counted: true, BlocksSaved: s.saved.GetBlocks(), BytesSaved: s.saved.GetBytes()}
	var partitions []nodev1.TenantsMerging
	for start, p := range s.partitions {
		if p.last != nil {
			status.BlocksWaiting += p.last.waiting
			status.BytesWaiting += p.last.waitingBytes
			status.BlocksFailed += p.last.failed
			status.BlocksTooLarge += p.last.tooLarge
			status.BlocksTooFew += p.last.tooFew
			status.BlocksExpiring += p.last.expiring
			status.TenantsTruncated = status.TenantsTruncated || p.last.truncated
			partitions = append(partitions, p.last.byTenant)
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
		for _, t := range partition {
			all.Add(t)
		}
	}
	err = v.EachTenantsSavings(func(tenant string, saved *raftlogv1.MergeSavings) {
		all.Add(&nodev1.TenantMerging{Tenant: tenant, BlocksSaved: saved.GetBlocks(), BytesSaved: saved.GetBytes()})
	})
	listed, truncated = all.Largest(limit)
	return listed, truncated, err
}
