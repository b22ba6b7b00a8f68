package nodev1

import (
	"cmp"
	"maps"
	"slices"
)

// TenantLoadsMax limits the tenants in a TenantLoads.
const TenantLoadsMax = 1000

// Add adds the counts of another load.
func (l *TenantLoad) Add(other *TenantLoad) {
	l.CostSeconds += other.CostSeconds
	l.Queries += other.Queries
	l.QuerySeconds += other.QuerySeconds
	l.QueryBytes += other.QueryBytes
	l.Blocks += other.Blocks
	l.Refused += other.Refused
}

// SumTenantLoads adds up lists by tenant, and returns at most the given number of tenants.
func SumTenantLoads(listed int, parts ...*TenantLoads) *TenantLoads {
	sum, byName := &TenantLoads{}, map[string]*TenantLoad{}
	for _, part := range parts {
		for _, load := range part.Tenants {
			if byName[load.Tenant] == nil {
				byName[load.Tenant] = &TenantLoad{Tenant: load.Tenant}
			}
			byName[load.Tenant].Add(load)
		}
		sum.Window = max(sum.Window, part.Window)
		sum.More = max(sum.More, uint64(len(byName)), part.More+uint64(len(part.Tenants)))
	}
	sum.Tenants = slices.SortedFunc(maps.Values(byName), func(a, b *TenantLoad) int {
		return cmp.Or(cmp.Compare(b.CostSeconds, a.CostSeconds), cmp.Compare(a.Tenant, b.Tenant))
	})
	sum.Tenants = sum.Tenants[:min(len(sum.Tenants), listed, TenantLoadsMax)]
	sum.More -= uint64(len(sum.Tenants))
	return sum
}
