package sweeper

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
)

// This file carries out the removals for size limits that an operator has approved. No approval is stored, so none can
// cover a later mistake.

const (
	// A leader remembers the last shownMax plans, each for shownFor.
	shownMax, shownFor = 16, time.Hour
	// planIDBytesMax limits the id of a plan, which the client chooses.
	planIDBytesMax = 64
	// approvedAtOnce is the number of tenants whose removals run in parallel, so that their commands share syncs.
	approvedAtOnce = 32
)

// sizeApproval allows the removal of a tenant's partitions that end by a time, as far as the given limit requires.
type sizeApproval struct {
	tenant string
	limit  uint64
	until  planner.Time
}

// shownPlan holds the removals that a plan has shown as waiting for an approval.
type shownPlan struct {
	id        string
	at        time.Time
	approvals []sizeApproval
}

// remember keeps what a plan shows of one tenant, or of all if the name is empty. It reports whether it has done so.
func (s *groupSweeper) remember(id, tenant string, all sizePlans) bool {
	shown := shownPlan{id: id, at: time.Now()}
	for name, plan := range all.plans {
		if plan.Asks != "" && (tenant == "" || tenant == name) {
			shown.approvals = append(shown.approvals, sizeApproval{name, all.limits.BytesOf(name), plan.Until})
		}
	}
	if id == "" || len(id) > planIDBytesMax {
		return false
	}
	slices.SortFunc(shown.approvals, func(a, b sizeApproval) int { return cmp.Compare(a.tenant, b.tenant) })
	s.shown = append(s.shown, shown)
	s.shown = slices.Delete(s.shown, 0, max(0, len(s.shown)-shownMax))
	return true
}

// approvals returns what a request approves.
func (s *groupSweeper) approvals(request *nodev1.ApproveRetentionRequest, all sizePlans) ([]sizeApproval, error) {
	if request.GetPlanId() == "" {
		approval := request.GetApproval()
		return []sizeApproval{{approval.GetTenant(), request.GetSizeLimit(), planner.Time(approval.GetUntil())}}, nil
	}
	for _, shown := range s.shown {
		if shown.id == request.GetPlanId() && time.Since(shown.at) < shownFor {
			return shown.approvals, nil
		}
	}
	for _, plan := range all.plans {
		if plan.Asks != "" {
			return nil, fmt.Errorf("%w: the group's leader does not know this plan, which is valid for an hour and only "+
				"until the leader changes: make a new one with skerry retention plan", fault.ErrBadRequest)
		}
	}
	return nil, nil
}

// restrict drops all removals that the approvals do not cover, and returns the tenants that have some left. It fails if
// a tenant's limit is not the approved one.
func (p sizePlans) restrict(approvals []sizeApproval) (tenants []string, err error) {
	for _, a := range approvals {
		plan := p.plans[a.tenant]
		plan.Remove = slices.DeleteFunc(plan.Remove, func(r retention.Removal) bool {
			return r.Partition.Add(retention.PartitionDuration) > a.until
		})
		if len(plan.Remove) == 0 {
			continue
		}
		if limit := p.limits.BytesOf(a.tenant); limit != a.limit {
			return nil, fmt.Errorf("%w: the size limit of tenant %.64q is %d bytes, not %d: see skerry retention plan",
				fault.ErrBadRequest, a.tenant, limit, a.limit)
		}
		plan.Until = min(plan.Until, a.until)
		p.plans[a.tenant] = plan
		tenants = append(tenants, a.tenant)
	}
	return tenants, nil
}

// approveSizes plans again, and makes the removals that the request covers.
func (s *Sweeper) approveSizes(ctx context.Context, request *nodev1.ApproveRetentionRequest,
) (approved []*nodev1.RetentionQuestion, err error) {
	leader := s.leader(request.GetGroupId())
	if leader == nil {
		return nil, s.options.Groups.WithLeader(groups.ErrNotLeading, request.GetGroupId())
	}
	if err := leader.busy.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer leader.busy.Release(1)
	now, clockErr := s.options.Clock.Trusted()
	held, err := leader.held()
	if held {
		err = fmt.Errorf("%w: %s", fault.ErrBadRequest, heldText)
	}
	if err = cmp.Or(err, clockErr); err != nil {
		return nil, err
	}
	all, err := leader.planSizes(ctx, now)
	if err != nil {
		return nil, err
	}
	approvals, err := leader.approvals(request, all)
	if err != nil {
		return nil, err
	}
	tenants, err := all.restrict(approvals)
	if err != nil {
		return nil, err
	}
	var removing errgroup.Group
	removing.SetLimit(approvedAtOnce)
	for _, tenant := range tenants {
		approved = append(approved, all.question(request.GetGroupId(), tenant))
		if request.GetDryRun() {
			continue
		}
		removing.Go(func() error {
			complete, err := leader.removeOldest(ctx, leader.epoch, all.plans[tenant].Remove, all.on)
			if err == nil && !complete {
				err = fmt.Errorf("%w: the oldest blocks of tenant %.64q have just changed: repeat the command",
					fault.ErrNotReady, tenant)
			}
			return err
		})
	}
	if err := removing.Wait(); err != nil || request.GetDryRun() {
		return approved, err
	}
	// The plan is used up, so a repeated command cannot remove the same data after an undo.
	leader.shown = slices.DeleteFunc(leader.shown, func(shown shownPlan) bool { return shown.id == request.GetPlanId() })
	return approved, leader.settle(ctx, tenants, all.limits, now)
}

// settle ends the requests of the given tenants, whose approved removals are done, unless more must be removed.
func (s *groupSweeper) settle(ctx context.Context, tenants []string, approved retention.Periods, now time.Time) error {
	all, err := s.planSizes(ctx, now)
	if err != nil {
		return err
	}
	for _, tenant := range tenants {
		if fitting, fits := all.fitting[tenant]; fits {
			s.sizes.baselines[tenant] = fitting
		} else if trimmed := all.trimmed[tenant]; trimmed.Limit == approved.BytesOf(tenant) {
			s.sizes.baselines[tenant] = trimmed
		}
	}
	if err := s.keepBaselines(ctx); err != nil {
		return err
	}
	s.sizeQuestions = all.requests(s.group.GroupID)
	s.publishRequests()
	return nil
}
