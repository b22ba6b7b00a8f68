package nodev1

import (
	"cmp"
	"maps"
	"slices"
)

// AddGroup adds a group's figures to a sum, which must start with Counted set.
func (s *MergeStatus) AddGroup(group *MergeStatus) {
	s.Enabled = s.Enabled || group.GetEnabled()
	s.Counted = s.Counted && group.GetCounted()
	s.BlocksWaiting += group.GetBlocksWaiting()
	s.BytesWaiting += group.GetBytesWaiting()
	s.BlocksFailed += group.GetBlocksFailed()
	s.BlocksSaved += group.GetBlocksSaved()
	s.BytesSaved += group.GetBytesSaved()
	s.BlocksTooLarge += group.GetBlocksTooLarge()
	s.BlocksTooFew += group.GetBlocksTooFew()
	s.BlocksExpiring += group.GetBlocksExpiring()
	s.Hindrance = cmp.Or(s.Hindrance, group.GetHindrance())
	s.TenantsTruncated = s.TenantsTruncated || group.GetTenantsTruncated()
}

// Unmerged returns the number of the tenant's blocks that are not merged, for any of the reasons.
func (t *TenantMerging) Unmerged() uint64 {
	return t.GetBlocksWaiting() + t.GetBlocksFailed() + t.GetBlocksTooLarge() + t.GetBlocksTooFew() + t.GetBlocksExpiring()
}

// TenantsMerging adds up the parts of tenants' figures, by tenant.
type TenantsMerging map[string]*TenantMerging

// Add adds one part, and keeps no reference to it.
func (all TenantsMerging) Add(part *TenantMerging) {
	sum := all[part.GetTenant()]
	if sum == nil {
		sum = &TenantMerging{Tenant: part.GetTenant()}
		all[sum.Tenant] = sum
	}
	sum.BlocksWaiting += part.GetBlocksWaiting()
	sum.BlocksFailed += part.GetBlocksFailed()
	sum.BlocksTooLarge += part.GetBlocksTooLarge()
	sum.BlocksTooFew += part.GetBlocksTooFew()
	sum.BlocksExpiring += part.GetBlocksExpiring()
	sum.BlocksSaved += part.GetBlocksSaved()
	sum.BytesSaved += part.GetBytesSaved()
}

// Sorted lists the tenants with the most unmerged blocks first, and then those that have saved the most.
func (all TenantsMerging) Sorted() []*TenantMerging {
	return slices.SortedFunc(maps.Values(all), func(a, b *TenantMerging) int {
		return cmp.Or(cmp.Compare(b.Unmerged(), a.Unmerged()), cmp.Compare(b.BlocksSaved, a.BlocksSaved), cmp.Compare(a.Tenant, b.Tenant))
	})
}

// Largest returns up to limit tenants with unmerged blocks, and up to limit others, in the order of Sorted.
func (all TenantsMerging) Largest(limit int) (listed []*TenantMerging, truncated bool) {
	sorted := all.Sorted()
	merged := slices.IndexFunc(sorted, func(t *TenantMerging) bool { return t.Unmerged() == 0 })
	if merged < 0 {
		merged = len(sorted)
	}
	listed = slices.Concat(sorted[:min(merged, limit)], sorted[merged:min(len(sorted), merged+limit)])
	return listed, len(listed) < len(sorted)
}
