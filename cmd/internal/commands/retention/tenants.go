package retention

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

type tenantView struct {
	Tenant      string `json:"tenant"`
	Blocks      uint64 `json:"removed_blocks"`
	ObjectBytes uint64 `json:"removed_bytes"`
	Stays       string `json:"rest_stays_because,omitempty"`
}

func tenantViews(sums []*nodev1.TenantRetention) (views []tenantView) {
	for _, t := range sums {
		views = append(views, tenantView{t.Tenant, t.Blocks, t.ObjectBytes, t.Stays})
	}
	return views
}

// sumTenants adds up the groups' plans for each tenant.
func sumTenants(answer *adminv1.PlanRetentionResponse) map[string]*nodev1.TenantRetention {
	plans := map[string]*nodev1.TenantRetention{}
	for _, group := range answer.GetGroups() {
		for _, t := range group.GetPlan().GetTenants() {
			sum := cmp.Or(plans[t.Tenant], &nodev1.TenantRetention{})
			sum.Blocks += t.Blocks
			sum.ObjectBytes += t.ObjectBytes
			sum.Stays = cmp.Or(sum.Stays, t.Stays)
			plans[t.Tenant] = sum
		}
	}
	return plans
}

// tenantTable has one line for each tenant: its size and limits, and what retention would do.
func tenantTable(answer *adminv1.PlanRetentionResponse, sizes *usage.Count) *output.Grid {
	plans := sumTenants(answer)
	for _, size := range sizes.Sorted((*nodev1.TenantSize).GetObjectBytes) {
		plans[size.Tenant] = cmp.Or(plans[size.Tenant], &nodev1.TenantRetention{})
	}
	table := output.NewGrid("TENANT", "SIZE", "LIMIT", "LEAVES", "WOULD REMOVE", "THE REST STAYS")
	for _, tenant := range slices.Sorted(maps.Keys(plans)) {
		size, plan := sizes.Of(tenant), plans[tenant]
		stored, removed := "", ""
		if size.GetBlocks() > 0 {
			stored = output.Size(size.GetObjectBytes())
		}
		if plan.Blocks > 0 {
			removed = output.Plural(plan.Blocks, "block") + ", " + output.Size(plan.ObjectBytes)
		}
		stays := "nothing else is past its limits"
		if size.LimitShare() > 1 && plan.Blocks == 0 {
			stays = "its size limit waits for its newest blocks to be compacted, or for the end of a move"
		}
		limit, _, leaves := usage.Limit(size)
		table.Row(cmp.Or(tenant, "(segments)"), stored, limit, leaves, removed,
			output.OneLine(cmp.Or(plan.Stays, stays)))
	}
	return table
}

func untilText(q *nodev1.RetentionQuestion) string {
	return time.Unix(0, q.GetUntil()).UTC().Format(time.RFC3339)
}
