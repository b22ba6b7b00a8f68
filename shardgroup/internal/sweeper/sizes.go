package sweeper

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// This file enforces the tenants' size limits.

// tenantSizes is a leader's count of the tenants that have a size limit. After the first count, it reads only the
// partitions that have changed (invariant size-passes-read-only-changes).
type tenantSizes struct {
	applied uint64
	ranges  []*clusterv1.Range
	limits  retention.Periods
	// tenants is nil if everything must be counted.
	tenants map[string]retention.Sizes
	// lasting is like tenants, without the blocks that will shrink. That takes a read of each block, so it has only
	// the tenants whose other count was above their limit. It holds for the settings in merging.
	lasting map[string]retention.Sizes
	merging merging
	// spent has the growth that each tenant's removals have used up in the window that starts at spentSince.
	spent      map[string]uint64
	spentSince time.Time
}

// count brings the sizes up to date, and returns the number of index shards that it has read.
func (t *tenantSizes) count(ctx context.Context, v statemachine.View, limits retention.Periods) (rows int, err error) {
	tenants, changed := t.tenants, v.ChangedAfter(t.applied)
	sameLimits := limits.DefaultBytes == t.limits.DefaultBytes && maps.Equal(limits.Bytes, t.limits.Bytes)
	if tenants == nil || !sameLimits || !v.HasRanges(t.ranges) {
		tenants = map[string]retention.Sizes{}
		changed = v.Index.PartitionStarts()
	}
	samePeriods := limits.Default == t.limits.Default && maps.Equal(limits.Overrides, t.limits.Overrides)
	if len(tenants) == 0 || !samePeriods { // Blocks that expire soon are not merged.
		t.lasting = map[string]retention.Sizes{}
	}
	t.tenants = nil // An error leaves the sizes half counted.
	limited := slices.DeleteFunc(slices.Collect(maps.Keys(limits.Bytes)), func(tenant string) bool { return tenant == "" })
	if limits.DefaultBytes > 0 {
		limited = []string{""} // This selects all tenants.
	}
	for _, start := range changed {
		partition := planner.Time(start) * planner.Time(time.Second)
		for tenant, sizes := range tenants {
			delete(sizes, partition)
			delete(t.lasting[tenant], partition)
		}
		note := func(tenant string, bytes uint64) {
			if tenants[tenant] == nil {
				tenants[tenant] = retention.Sizes{}
			}
			tenants[tenant][partition] += bytes
		}
		kept, err := v.KeptSizes(start)
		if err != nil {
			return rows, err
		}
		for _, size := range kept.GetTenants() {
			if _, own := limits.Bytes[size.Tenant]; own || limits.DefaultBytes > 0 {
				note(size.Tenant, size.ObjectBytes)
			}
		}
		if kept != nil {
			continue
		}
		add := func(shard index.ShardInfo) error {
			rows++
			if v.CountsAsTenants(shard) {
				note(shard.Tenant, shard.ObjectBytes)
			}
			return turns.Await(ctx)
		}
		for _, tenant := range limited {
			if err := v.Index.ShardsIn(start, tenant, add); err != nil {
				return rows, err
			}
		}
	}
	maps.DeleteFunc(tenants, func(_ string, sizes retention.Sizes) bool { return len(sizes) == 0 })
	maps.DeleteFunc(t.lasting, func(tenant string, _ retention.Sizes) bool { return tenants[tenant] == nil })
	t.tenants = tenants
	t.applied = v.Applied
	t.ranges = v.Ranges
	t.limits = limits
	t.limits.Bytes = maps.Clone(limits.Bytes) // A program that supplies the limits may change its maps.
	t.limits.Overrides = maps.Clone(limits.Overrides)
	return rows, nil
}

// sizePlans is what a group must do for its tenants' size limits.
type sizePlans struct {
	on     sweepBasis
	limits retention.Periods
	plans  map[string]retention.SizePlan
	// overLimit says for each tenant that stays above its limit why it does.
	overLimit map[string]string
}

// plan counts the sizes, and plans the removals.
func (t *tenantSizes) plan(ctx context.Context, v statemachine.View, config retention.Config, m merging, now time.Time,
) (sizePlans, error) {
	all := sizePlans{
		on:     sweepBasis{asks: true, record: v.Retention.GetRevision()},
		limits: config.Periods, plans: map[string]retention.SizePlan{}, overLimit: map[string]string{},
	}
	if config.Periods.DefaultBytes == 0 && len(config.Periods.Bytes) == 0 {
		t.tenants = nil
		return all, nil
	}
	if _, err := t.count(ctx, v, config.Periods); err != nil {
		return all, err
	}
	if since := now.Truncate(retention.SpendWindow); !since.Equal(t.spentSince) {
		t.spent = map[string]uint64{}
		t.spentSince = since
	}
	if m != t.merging {
		clear(t.lasting)
		t.merging = m
	}
	view := lastingView{View: planview.Of(v), merging: m, periods: config.Periods, now: planner.Time(now.UnixNano())}
	for tenant := range t.tenants {
		plan, err := t.planTenant(ctx, view, config, tenant)
		switch {
		case err != nil:
			return all, err
		case config.Periods.BytesOf(tenant) == 0, moves(v, tenant):
		case !ownsAll(v.Ranges, clusterv1.TenantRef(tenant)):
			all.overLimit[tenant] = "its blocks are in several groups, so its size limit is not enforced"
		case len(plan.Remove) > 0 && !config.ByBlock:
			all.overLimit[tenant] = "it is above its size limit, which needs data format 11"
		case plan.Stays != "":
			all.overLimit[tenant] = plan.Stays
			fallthrough
		case len(plan.Remove) > 0:
			all.plans[tenant] = plan
		}
	}
	return all, nil
}

// planTenant plans the removals for one tenant, from the size of its lasting blocks.
func (t *tenantSizes) planTenant(ctx context.Context, v lastingView, config retention.Config, tenant string,
) (plan retention.SizePlan, err error) {
	limit, listed := config.Periods.BytesOf(tenant), t.tenants[tenant]
	if limit == 0 || listed.Total() <= limit {
		return plan, nil
	}
	lasting, err := t.countLasting(ctx, v, tenant)
	if err != nil {
		return plan, err
	}
	if plan, err = retention.PlanSize(v, config, tenant, lasting, t.spent[tenant], v.now); err != nil {
		return plan, err
	}
	// A partition is normally compacted and merged by the time that it may be removed.
	overdue := retention.Sizes{}
	for partition, bytes := range listed {
		if partition.Add(retention.PartitionDuration+retention.NewestKept) > v.now {
			bytes = lasting[partition]
		}
		if partition >= plan.Until {
			overdue[partition] = bytes
		}
	}
	if plan.Stays == "" && overdue.Total() > limit {
		plan.Stays = "its size limit waits for blocks that are over 6 hours old to be compacted or merged: " +
			"see skerry compaction status"
	}
	if len(plan.Remove) == 0 {
		return plan, nil
	}
	// Unindexed blocks cannot be removed, so newer partitions wait until they are indexed.
	span := clusterv1.TenantRef(tenant)
	for blocks, err := range v.UnindexedBetween(ctx, span.Lo, span.Hi) {
		if err != nil {
			return plan, err
		}
		plan.Remove = slices.DeleteFunc(plan.Remove, func(r retention.Removal) bool {
			return blocks.Tenant == tenant && planview.PartitionSeconds(r.Partition) > blocks.Partition
		})
	}
	return plan, nil
}

// countLasting returns the sizes of a tenant's lasting blocks. It reads only the partitions that have changed.
func (t *tenantSizes) countLasting(ctx context.Context, v lastingView, tenant string) (retention.Sizes, error) {
	if t.lasting[tenant] == nil {
		t.lasting[tenant] = retention.Sizes{}
	}
	sizes := t.lasting[tenant]
	for partition := range t.tenants[tenant] {
		if _, counted := sizes[partition]; counted {
			continue
		}
		blocks, err := retention.LastingBlocks(v, partition, tenant)
		if err = cmp.Or(err, turns.Await(ctx)); err != nil {
			return nil, err
		}
		sizes[partition] = 0
		for _, block := range blocks {
			sizes[partition] += block.Bytes
		}
	}
	return sizes, nil
}

// moves reports whether a part of a tenant is being moved, so that the group may not see the tenant's oldest data.
func moves(v statemachine.View, tenant string) bool {
	for _, move := range v.Moves {
		if move.GetBefore().Overlaps(clusterv1.TenantRef(tenant)) {
			return true
		}
	}
	return false
}

// ownsAll reports whether the ranges together hold all points of a span.
func ownsAll(ranges []*clusterv1.Range, span *clusterv1.RangeRef) bool {
	for _, r := range ranges {
		if r.GetKeyspace() == span.Keyspace && r.Contains(span.Lo) {
			return r.Covers(span) || ownsAll(ranges, &clusterv1.RangeRef{Keyspace: span.Keyspace, Lo: r.GetHi(), Hi: span.Hi})
		}
	}
	return false
}

// question describes a tenant's removals for an approval.
func (p sizePlans) question(group uint64, tenant string) *nodev1.RetentionQuestion {
	plan := p.plans[tenant]
	blocks, bytes := plan.Totals()
	return &nodev1.RetentionQuestion{
		GroupId: group, SizeLimit: p.limits.BytesOf(tenant), Until: int64(plan.Until),
		Tenants: []string{fault.Reportable(tenant)}, TenantCount: 1,
		IndexShards: uint64(len(plan.Remove)), Blocks: blocks, ObjectBytes: bytes, Reason: "needs approval: " + plan.Asks,
	}
}

// planSizes plans the removals for the size limits from the leader's count.
func (s *groupSweeper) planSizes(ctx context.Context, now time.Time) (plans sizePlans, err error) {
	err = s.group.Inspect(func(v statemachine.View) (err error) {
		config := s.node.retentionConfig(v)
		if config.Periods, err = validPeriods(s.node.Periods); err == nil {
			plans, err = s.sizes.plan(ctx, v, config, s.node.merging(), now)
		}
		plans.on.format = s.node.options.Cluster.DataFormat()
		return err
	})
	return plans, err
}

// sweepSizes makes the removals that need no approval, and publishes the others.
func (s *groupSweeper) sweepSizes(ctx context.Context, epoch uint64, now time.Time) error {
	all, err := s.planSizes(ctx, now)
	if err != nil {
		return err
	}
	s.sizeQuestions = nil
	s.node.overdue.setOverLimit(s.group.GroupID, all.overLimit)
	for _, tenant := range slices.Sorted(maps.Keys(all.plans)) {
		plan := all.plans[tenant]
		if plan.Asks != "" {
			s.sizeQuestions = append(s.sizeQuestions, all.question(s.group.GroupID, tenant))
			continue
		}
		complete, err := s.removeOldest(ctx, epoch, plan.Remove, all.on)
		if err != nil {
			return err
		}
		if complete {
			s.sizes.spent[tenant] += plan.Spends
		}
	}
	return nil
}

// removeOldest proposes one partition after the other. It stops after one that has changed since the plan, so that no
// newer data goes before it, and then returns false.
func (s *groupSweeper) removeOldest(ctx context.Context, epoch uint64, remove []retention.Removal, on sweepBasis,
) (complete bool, err error) {
	for len(remove) > 0 {
		n := 1
		for n < min(len(remove), s.node.options.Retention.RemovalsMax) && remove[n].Partition == remove[0].Partition {
			n++
		}
		outcome, err := s.remove(ctx, epoch, remove[:n], on, nil)
		if outcome == nil || outcome.GetSkipped() > 0 {
			return false, err
		}
		remove = remove[n:]
	}
	return true, nil
}

// leader returns nil unless this node leads the group.
func (s *Sweeper) leader(group uint64) *groupSweeper {
	found, _ := s.leaders.Load(group)
	leader, _ := found.(*groupSweeper)
	return leader
}
