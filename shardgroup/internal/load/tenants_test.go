package load

import (
	"fmt"
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestHeavyTenantsStandOutAmongMany(t *testing.T) {
	var tenants Tenants
	now := time.Unix(0, 0)
	tenants.Read(now, "first", &nodev1.TenantLoad{Queries: 1, QuerySeconds: 2})
	for i := range 2 * tenantsMost {
		tenants.Read(now, fmt.Sprint(i), &nodev1.TenantLoad{Queries: 1})
	}
	tenants.Read(now, "last", &nodev1.TenantLoad{Queries: 1, QuerySeconds: 3})
	if len(tenants.current) > tenantsMost {
		t.Errorf("%d tenants are counted", len(tenants.current))
	}
	now = now.Add(tenantsPeriod)
	tenants.Added(now, &metastorev1.BlockMeta{StringTable: []string{"", "last"}, Datasets: []*metastorev1.Dataset{{Tenant: 1}, {Tenant: 1}}}, 100)
	got := tenants.Heaviest(now, 2)
	if last := got.Tenants[0]; last.Tenant != "last" || last.Blocks != 1 || last.Queries != 1 || got.Tenants[1].Tenant != "first" || got.More < tenantsMost/2 {
		t.Errorf("got %v", got)
	}
	if got := tenants.Heaviest(now.Add(2*tenantsPeriod), 2); len(got.Tenants) > 0 {
		t.Errorf("old load is reported: %v", got)
	}
}

// BenchmarkTenantsRead measures what a query pays in each group, with twice as many tenants as are counted.
func BenchmarkTenantsRead(b *testing.B) {
	var tenants Tenants
	names := make([]string, 2*tenantsMost)
	for i := range names {
		names[i] = fmt.Sprint("tenant-", i)
	}
	for i := 0; b.Loop(); i++ {
		tenants.Read(time.Now(), names[i%len(names)], &nodev1.TenantLoad{Queries: 1, QuerySeconds: float64(i % 97)})
	}
}
