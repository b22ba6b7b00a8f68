package sweeper

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
)

// previewOverrides plans with the overrides of the request. It uses no state of the leader, so it cannot change a count,
// a baseline or a remembered plan (invariant previews-change-nothing).
func (s *Sweeper) previewOverrides(ctx context.Context, request *nodev1.PlanRetentionRequest) (*nodev1.PlanRetentionResponse, error) {
	group, defaults := request.GetGroupId(), s.options.Retention.Periods
	s.parsing.Lock()
	preview, err := s.options.Overrides.Preview(request.GetOverrides())
	s.parsing.Unlock()
	if err != nil {
		return nil, fault.ToStatus(fmt.Errorf("%w: %w", fault.ErrBadRequest, err), group)
	}
	if s.options.Interval < 0 {
		preview.Caveat = "a node has -metastore.index.cleanup-interval 0, so it removes nothing until that is changed"
	}
	var asking, approved retention.Plan
	var bySize sizePlans
	err = s.options.Reads.Inspect(ctx, group, func(ctx context.Context, v statemachine.View) (err error) {
		config := s.retentionConfig(v)
		config.Periods, config.Explain = preview.After.Apply(defaults), true
		config.RemovalsMax, config.BlocksMax, config.RowsMax = math.MaxInt, math.MaxUint64, math.MaxInt
		if asking, err = s.planWith(ctx, v, config); err != nil {
			return err
		}
		if bySize, err = new(tenantSizes).plan(ctx, v, config, s.merging(), s.options.Clock.Time()); err != nil {
			return err
		}
		config.Record = nil
		approved, err = s.planWith(ctx, v, config)
		return err
	})
	if err != nil {
		return nil, err
	}
	// A period and a size limit both remove the oldest data first, so together they remove the union.
	removals, tenants := map[retention.Place]retention.Removal{}, []string{}
	for _, plan := range bySize.plans {
		approved.Remove = append(approved.Remove, plan.Remove...)
	}
	for _, r := range approved.Remove {
		if r.Blocks > removals[r.Place].Blocks {
			removals[r.Place], tenants = r, append(tenants, r.Tenant)
		}
	}
	for _, k := range approved.Keep {
		tenants = append(tenants, k.Tenant)
	}
	response := &nodev1.PlanRetentionResponse{
		Questions: append(requestsOf(group, asking.Questions, false), bySize.requests(group)...),
		Preview:   &nodev1.OverridesPreview{Changes: preview.Changes(defaults, tenants), Caveat: fault.Reportable(preview.Caveat)},
	}
	for _, change := range response.Preview.Changes {
		change.Tenant = fault.Reportable(change.Tenant)
	}
	addTenants(response, request, &retention.Plan{Remove: slices.Collect(maps.Values(removals))}, sizePlans{})
	return response, nil
}
