package sweeper

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/statemachine"
)

// This file makes the removals for size limits that need no approval.

// planSizes plans the removals for the size limits from the leader's count.
func (s *groupSweeper) planSizes(ctx context.Context, now time.Time) (plans sizePlans, err error) {
	err = s.group.Inspect(func(v statemachine.View) (err error) {
		config := s.node.retentionConfig(v)
		if config.Periods, err = s.node.InForce(); err == nil {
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
	maps.Copy(s.sizes.baselines, all.fitting)
	if err := s.keepBaselines(ctx); err != nil {
		return err
	}
	s.sizeQuestions = all.requests(s.group.GroupID)
	s.node.overdue.setOverLimit(s.group.GroupID, all.overLimit)
	for _, tenant := range slices.Sorted(maps.Keys(all.plans)) {
		plan := all.plans[tenant]
		if plan.Asks != "" {
			continue
		}
		complete, err := s.removeOldest(ctx, epoch, plan.Remove, all.on)
		if err != nil {
			return err
		}
		if complete {
			s.sizes.baselines[tenant] = s.sizes.baselines[tenant].after(plan.Remove)
		}
	}
	return s.keepBaselines(ctx)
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
