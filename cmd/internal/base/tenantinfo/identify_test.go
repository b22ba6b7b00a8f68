package tenantinfo

import (
	"testing"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestTheApplyingNodeDecides(t *testing.T) {
	node := func(id, value string, applied bool) *adminv1.NodeActivity {
		return &adminv1.NodeActivity{NodeId: id, Activity: &nodev1.ActivityResponse{
			Tenants: &nodev1.TenantLoads{Tenants: []*nodev1.TenantLoad{{Tenant: "shop", Queries: 2}}},
			TenantSettings: &nodev1.TenantSettings{
				Settings: []*nodev1.TenantSetting{{Name: "retention_period", Value: value, Source: "file of " + id, Applied: applied}},
			},
		}}
	}
	tenant := &Identity{}
	tenant.addNodes([]*adminv1.NodeActivity{
		node("a", "7d", false), node("b", "30d", true), node("c", "30d", false),
		{NodeId: "down", Error: "refused"}, {NodeId: "old", Activity: &nodev1.ActivityResponse{}},
	})
	if got, want := tenant.Retention(), "retention_period: 30d; source: file of b; the nodes disagree: node a has 7d\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if len(tenant.Missing) != 2 || tenant.Load.Tenants[0].Queries != 6 {
		t.Errorf("missing: %v, load: %v", tenant.Missing, tenant.Load)
	}
}
