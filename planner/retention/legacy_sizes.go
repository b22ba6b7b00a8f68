package retention

import (
	"time"

	"github.com/skerrydb/skerry/planner"
)

// SpendWindow is the time over which callers of PlanSize add up SizePlan.Spends.
//
// Deprecated: use PlanSizeFrom, which needs no such sum.
const SpendWindow = 12 * time.Hour

// PlanSize is like PlanSizeFrom, but assumes that the tenant has fitted its limit a day ago. spent is the sum of
// SizePlan.Spends over the removals without an approval in the current SpendWindow.
//
// Deprecated: use PlanSizeFrom. With this assumption, a request for approval lapses when the tenant shrinks.
func PlanSize(view SizeView, config Config, tenant string, sizes Sizes, spent uint64, now planner.Time,
) (plan SizePlan, err error) {
	limit := config.Periods.BytesOf(tenant)
	assumed := Baseline{Limit: limit, Since: now.Add(-recentWindow) + 1, Room: limit - min(limit, spent)}
	plan, err = PlanSizeFrom(view, config, tenant, sizes, assumed, now)
	for _, r := range plan.Remove {
		if r.Partition < assumed.Since {
			plan.Spends = min(sizes.Total()-limit, plan.Spends+min(r.Bytes, partitionBytesMax))
		}
	}
	return plan, err
}
