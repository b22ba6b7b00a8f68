package load

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/heaviest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// Tenants reports on the current and the previous period. Periods follow the wall clock, so that all nodes agree.
	tenantsPeriod = 150 * time.Second
	// tenantsMost limits the tenants of a period, and tenantBytesMost the part of a name that is kept.
	tenantsMost, tenantBytesMost = 10_000, 256
)

// Tenants counts the load that each tenant causes on a node, by name. The zero value is ready to use, also concurrently.
type Tenants struct {
	mu                sync.Mutex
	start             time.Time
	current, previous map[string]*nodev1.TenantLoad
}

// Read counts a call that reads for a tenant, and estimates its cost.
func (t *Tenants) Read(now time.Time, tenant string, load *nodev1.TenantLoad) {
	load.CostSeconds = (&nodev1.Load{Queries: 1, QuerySeconds: load.QuerySeconds}).Processors()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.turn(now)
	t.add(tenant, load)
}

// Added counts a block for each of its tenants, which share its cost by their numbers of datasets.
func (t *Tenants) Added(now time.Time, block *metastorev1.BlockMeta, bytes int) {
	cost := (&nodev1.Load{Adds: 1, AddedBytes: float64(bytes)}).Processors() / float64(len(block.GetDatasets()))
	datasets := make([]int32, len(block.GetStringTable()))
	for _, dataset := range block.GetDatasets() {
		if dataset.GetTenant() != 0 {
			datasets[dataset.GetTenant()]++
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.turn(now)
	for tenant, n := range datasets {
		if n > 0 {
			t.add(block.StringTable[tenant], &nodev1.TenantLoad{Blocks: 1, CostSeconds: cost * float64(n)})
		}
	}
}

func (t *Tenants) add(tenant string, load *nodev1.TenantLoad) {
	tenant = tenant[:min(len(tenant), tenantBytesMost)]
	sum := t.current[tenant]
	if sum == nil {
		if len(t.current) == tenantsMost {
			heaviest.DropLighterHalf(t.current, (*nodev1.TenantLoad).GetCostSeconds)
		}
		tenant = strings.Clone(tenant) // the name may be a part of a whole block
		sum = &nodev1.TenantLoad{Tenant: strings.ToValidUTF8(tenant, "?")}
		t.current[tenant] = sum
	}
	sum.Add(load)
}

// turn starts a new period if the current one is over, or if the clock was set back.
func (t *Tenants) turn(now time.Time) {
	age := now.Sub(t.start)
	if age.Abs() < tenantsPeriod {
		return
	}
	t.previous = t.current
	if age >= 2*tenantsPeriod {
		t.previous = nil
	}
	t.current = map[string]*nodev1.TenantLoad{}
	t.start = now.Truncate(tenantsPeriod)
}

// Of returns a list with only one tenant's load.
func (t *Tenants) Of(now time.Time, tenant string) *nodev1.TenantLoads {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.turn(now)
	sum, key := &nodev1.TenantLoad{Tenant: tenant}, tenant[:min(len(tenant), tenantBytesMost)]
	sum.Add(cmp.Or(t.previous[key], &nodev1.TenantLoad{}))
	sum.Add(cmp.Or(t.current[key], &nodev1.TenantLoad{}))
	return &nodev1.TenantLoads{Tenants: []*nodev1.TenantLoad{sum}, Window: int64(now.Sub(t.start) + tenantsPeriod)}
}

// Heaviest returns at most the given number of tenants.
func (t *Tenants) Heaviest(now time.Time, listed int) *nodev1.TenantLoads {
	t.mu.Lock()
	t.turn(now)
	previous := &nodev1.TenantLoads{Tenants: slices.Collect(maps.Values(t.previous))}
	current := &nodev1.TenantLoads{Window: int64(now.Sub(t.start) + tenantsPeriod)}
	for _, load := range t.current {
		copied := &nodev1.TenantLoad{Tenant: load.Tenant}
		copied.Add(load)
		current.Tenants = append(current.Tenants, copied)
	}
	t.mu.Unlock()
	return nodev1.SumTenantLoads(listed, previous, current)
}
