package clusterv1

import "slices"

// Reserved reports whether the group is set aside for one tenant. That ends when the group starts to leave.
func (g *Group) Reserved() bool {
	return g.GetTenant() != "" && g.GetState() != GroupState_GROUP_STATE_LEAVING
}

// ReservedFor returns the group that is set aside for a tenant, or nil.
func (m *RangeMap) ReservedFor(tenant string) *Group {
	for _, g := range m.GetGroups() {
		if g.Reserved() && g.GetTenant() == tenant {
			return g
		}
	}
	return nil
}

// TenantRef returns the span that holds all blocks of a tenant.
func TenantRef(tenant string) *RangeRef {
	lo, hi := TenantSpan(tenant)
	return &RangeRef{Keyspace: Keyspace_KEYSPACE_TENANT, Lo: lo, Hi: hi}
}

// GroupsOf returns the sorted ids of the groups that own a tenant's blocks, and whether that is only its reserved group.
func (m *RangeMap) GroupsOf(tenant string) (ids []uint64, isolated bool) {
	span := TenantRef(tenant)
	for _, r := range m.GetRanges() {
		if r.Overlaps(span) {
			ids = append(ids, r.GetGroupId())
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids, len(ids) == 1 && ids[0] == m.ReservedFor(tenant).GetGroupId()
}

// MovesTenant reports whether an unfinished rebalance moves exactly one tenant's blocks to a group.
func (r *Rebalance) MovesTenant(tenant string, target uint64) bool {
	span := TenantRef(tenant)
	return r.Open() && slices.ContainsFunc(r.GetMoves(), func(m *PlannedMove) bool {
		return m.GetToGroup() == target && m.GetLo() == span.Lo && m.GetHi() == span.Hi
	})
}

// RefAt returns a reference to the range that holds the blocks of a tenant and shard, or nil if it is not in the list.
func RefAt(ranges []*Range, tenant string, shard uint32) *RangeRef {
	keyspace, point := BlockPoint(tenant, shard)
	for _, r := range ranges {
		if r.GetKeyspace() == keyspace && r.Contains(point) {
			return &RangeRef{Keyspace: keyspace, Lo: r.GetLo(), Hi: r.GetHi(), Epoch: r.GetEpoch()}
		}
	}
	return nil
}
