package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file names the tenants that a plan moves. The planner knows only their hashes.

const (
	tenantsNamed = 3
	// namingTimeout keeps the count of a large index from delaying an urgent rebalance.
	namingTimeout = 3 * time.Second
)

// describePlan returns the view of a plan, with the largest tenants of each move.
func describePlan(ask *change.Asker, plan *nodev1.RebalancePlan) planView {
	view := newPlanView(plan)
	movesTenants := func(m *clusterv1.PlannedMove) bool { return m.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT }
	if !slices.ContainsFunc(plan.GetMoves(), movesTenants) {
		return view
	}
	ctx, cancel := context.WithTimeout(ask.Context, namingTimeout)
	defer cancel()
	count := &usage.Count{}
	if err := ask.Client.ReadUsage(ctx, ask.Conn, count); err != nil {
		view.Notes = append(view.Notes, fmt.Sprintf("not all tenants were counted within %s, so larger ones may move too: see skerry usage", namingTimeout))
	}
	for _, tenant := range count.Sorted((*nodev1.TenantSize).GetBlocks) {
		span := &clusterv1.Range{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}
		span.Lo, span.Hi = clusterv1.TenantSpan(tenant.GetTenant())
		for i, move := range plan.GetMoves() {
			if named := &view.Moves[i].Tenants; len(*named) < tenantsNamed && span.Overlaps(move.Span()) {
				*named = append(*named, tenant.GetTenant())
			}
		}
	}
	return view
}

func (m plannedMoveView) tenantsText() string {
	if len(m.Tenants) == 0 {
		return ""
	}
	return "; largest tenants: " + strings.Join(m.Tenants, ", ")
}
