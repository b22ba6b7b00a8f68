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
	sum, judged := newSummary(&nodev1.PlanRetentionRequest{ByTenant: true, Tenant: request.GetTenant()}), map[string]bool{}
	response := &nodev1.PlanRetentionResponse{}
	err = s.options.Reads.Inspect(ctx, group, func(ctx context.Context, v statemachine.View) error {
		config := s.retentionConfig(v)
		config.Periods, config.Removes = preview.After.Apply(defaults), func(retention.Removal) {}
		config.RemovalsMax, config.BlocksMax, config.RowsMax = math.MaxInt, math.MaxUint64, math.MaxInt
		asking, err := s.planWith(ctx, v, config)
		if err != nil {
			return err
		}
		bySize, err := new(tenantSizes).plan(ctx, v, config, s.merging(), s.options.Clock.Time())
		if err != nil {
			return err
		}
		response.Questions = append(requestsOf(group, asking.Questions, false), bySize.requests(group)...)
		// A period and a size limit both remove the oldest data first, so together they remove the union.
		forSize := map[retention.Place]retention.Removal{}
		for _, plan := range bySize.plans {
			for _, r := range plan.Remove {
				forSize[r.Place] = r
			}
		}
		remove := func(r retention.Removal) {
			if r.Blocks > 0 {
				judged[r.Tenant] = true
				sum.remove(r)
			}
		}
		config.Record, config.Explain, config.Keeps = nil, true, func(k retention.Kept) { judged[k.Tenant] = true }
		config.Removes = func(r retention.Removal) {
			if r.Blocks >= forSize[r.Place].Blocks {
				delete(forSize, r.Place)
				remove(r)
			}
		}
		_, err = s.planWith(ctx, v, config)
		for _, r := range forSize {
			remove(r)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	response.Tenants = sum.response.Tenants
	response.Preview = &nodev1.OverridesPreview{
		Changes: preview.Changes(defaults, slices.Collect(maps.Keys(judged))), Caveat: fault.Reportable(preview.Caveat),
	}
	for _, change := range response.Preview.Changes {
		change.Tenant = fault.Reportable(change.Tenant)
	}
	return response, nil
}
