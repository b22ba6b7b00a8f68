package sweeper

import (
	"testing"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Doctor chooses its remedy by the cause.
func TestOverdueDataHasItsCause(t *testing.T) {
	plan := retention.Plan{Overdue: map[string]retention.Overdue{
		"in segments": {},
		"in blocks":   {Place: retention.Place{Tenant: "in blocks"}},
	}}
	for _, c := range []struct {
		tenant, obstacle string
		want             nodev1.OverdueData_Cause
	}{
		{"in segments", "", nodev1.OverdueData_CAUSE_NOT_COMPACTED},
		{"in blocks", "", nodev1.OverdueData_CAUSE_WAITS},
		{"in segments", heldText, nodev1.OverdueData_CAUSE_NOT_SWEPT},
	} {
		found := overdueTenants{}
		found.add(plan, c.obstacle)
		if got := found[c.tenant].GetCause(); got != c.want {
			t.Errorf("data %s, with the obstacle %q: the cause is %v, want %v", c.tenant, c.obstacle, got, c.want)
		}
	}
}
