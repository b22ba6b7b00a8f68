package sweeper

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// overdueReported is the number of tenants that a heartbeat names.
	overdueReported = 5
	// offInterval is the time between two searches for overdue data while sweeps are turned off.
	offInterval = 15 * time.Minute
)

// overdueTenants holds each tenant's oldest data that stays well past its period.
type overdueTenants map[string]*nodev1.OverdueData

// add takes the overdue data of a plan. The parameter obstacle says why the plan's removals are not made, or is empty.
func (o overdueTenants) add(plan retention.Plan, obstacle string) {
	for tenant, found := range plan.Overdue {
		data := &nodev1.OverdueData{Tenant: fault.Reportable(tenant), Due: int64(found.Due), Reason: fault.Reportable(found.Reason.String())}
		switch code := found.Reason.Code; {
		case o[tenant] != nil, code == planner.Expired && obstacle == "":
			continue
		case obstacle != "":
			data.Cause = nodev1.OverdueData_CAUSE_NOT_SWEPT
			data.Reason = fault.Reportable(obstacle)
		case code == planner.WrongDate:
			data.Cause = nodev1.OverdueData_CAUSE_WRONG_DATE
			data.Object = fault.Reportable(blockobject.Of(tenant, found.Place.Shard, 1, ulid.MustParse(found.Reason.Name)).Name())
		case found.Place.Tenant == "":
			data.Cause = nodev1.OverdueData_CAUSE_NOT_COMPACTED
		default:
			data.Cause = nodev1.OverdueData_CAUSE_WAITS
		}
		o[tenant] = data
	}
}

// overdue holds the overdue data of the groups that the node leads.
type overdue struct {
	mu     sync.Mutex
	groups map[uint64]overdueTenants
	// worst and tenants are what heartbeats report.
	worst   []*nodev1.OverdueData
	tenants uint32
	// overLimit holds, by group, a few tenants that stay above their size limit.
	overLimit map[uint64]map[string]string
}

func (o *overdue) setOverLimit(group uint64, reasons map[string]string) {
	some := map[string]string{}
	for _, tenant := range slices.Sorted(maps.Keys(reasons))[:min(len(reasons), overdueReported)] {
		some[fault.Reportable(tenant)] = reasons[tenant]
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.overLimit[group] = some
}

func (o *overdue) set(group uint64, found overdueTenants) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.groups[group] = maps.Clone(found)
	all := overdueTenants{}
	for _, id := range slices.Sorted(maps.Keys(o.groups)) {
		maps.Copy(all, o.groups[id])
	}
	sorted := slices.SortedFunc(maps.Values(all), func(a, b *nodev1.OverdueData) int {
		return cmp.Or(cmp.Compare(a.Due, b.Due), cmp.Compare(a.Tenant, b.Tenant))
	})
	o.worst = sorted[:min(len(sorted), overdueReported)]
	o.tenants = uint32(len(sorted))
}

func (o *overdue) report(into *nodev1.RetentionReport) {
	o.mu.Lock()
	defer o.mu.Unlock()
	into.Overdue = o.worst
	into.OverdueTenants = o.tenants
	into.OverLimit = map[string]string{}
	for _, some := range o.overLimit {
		maps.Copy(into.OverLimit, some)
	}
}

// findOverdue reports the overdue data that one sweep would meet, when an obstacle keeps sweeps from running.
func (s *groupSweeper) findOverdue(ctx context.Context, obstacle string) {
	found := overdueTenants{}
	// An error leaves nothing to report here: unknown periods and stopped replicas have findings of their own.
	_ = s.group.Inspect(func(v statemachine.View) error {
		plan, err := s.node.plan(ctx, v, s.node.options.Retention)
		found.add(plan, obstacle)
		return err
	})
	s.node.overdue.set(s.group.GroupID, found)
}
