package doctor

import (
	"fmt"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// impact describes which calls fail while the given groups are unavailable, or returns "" if these groups own no range. Every query reads all
// streams, and writers add only to streams. So a group with streams affects every tenant, and any other group affects only its own tenants.
func impact(m *clusterv1.RangeMap, lost ...uint64) string {
	streams, tenants := shares(m, lost)
	switch {
	case streams > 0 && tenants <= wholeShare && m.GetCluster().GetSettings().GetPartialQueries():
		effect := fmt.Sprintf("about %.0f %% of the writes fail, and queries leave out the profiles of those shards since shortly "+
			"before the outage", max(streams, 1))
		if tenants > 0 {
			effect += fmt.Sprintf("; the queries of about %.0f %% of the tenants fail", max(tenants, 1))
		}
		return effect
	case streams > wholeShare:
		return "all queries and writes fail, for all tenants"
	case streams > 0:
		return fmt.Sprintf("all queries fail, for all tenants, and so do about %.0f %% of the writes", max(streams, 1))
	case tenants > 0:
		return fmt.Sprintf("the queries of about %.0f %% of the tenants fail", max(tenants, 1))
	}
	return ""
}

// wholeShare is the share above which only rounding errors are left.
const wholeShare = 99.99

// shares returns the percentages of all streams and of all tenants that the given groups own.
func shares(m *clusterv1.RangeMap, groups []uint64) (streams, tenants float64) {
	share := map[clusterv1.Keyspace]float64{}
	for _, r := range m.GetRanges() {
		if slices.Contains(groups, r.GetGroupId()) {
			share[r.GetKeyspace()] += 100 * (float64(r.GetHi()-1-r.GetLo()) + 1) / math.Exp2(64)
		}
	}
	return share[clusterv1.Keyspace_KEYSPACE_STREAM], share[clusterv1.Keyspace_KEYSPACE_TENANT]
}

// offerPartial returns a clause that offers the setting partial-queries. It returns "" if the setting cannot be made,
// or would help no query while the given groups are lost.
func offerPartial(m *clusterv1.RangeMap, lost ...uint64) string {
	cluster := m.GetCluster()
	if !cluster.Supports(clusterv1.FeaturePartialQueries) || slices.Contains(lost, clusterv1.DirectoryGroup) {
		return ""
	}
	if streams, tenants := shares(m, lost); streams == 0 || tenants > wholeShare || cluster.GetSettings().GetPartialQueries() {
		return ""
	}
	return "; to let queries go on meanwhile, without the newest profiles of the unavailable shards: skerry settings set partial-queries=on"
}

// tenantsOf names some tenants of the given unavailable groups. The names come from failed calls and waiting transfers, as the groups cannot be asked.
func (s Survey) tenantsOf(groups []uint64) (names []string) {
	for _, failures := range s.callFailures() {
		names = append(names, failures.GetTenants()...)
	}
	for _, group := range s.Transfers.GetGroups() {
		for _, outbox := range group.GetStatus().GetOutboxes() {
			names = append(names, outbox.GetTenant())
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(tenant string) bool {
		lo, hi := clusterv1.TenantSpan(tenant)
		return !slices.ContainsFunc(s.Status.GetMap().GetRanges(), func(r *clusterv1.Range) bool {
			return r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && slices.Contains(groups, r.GetGroupId()) && r.GetLo() <= hi-1 && lo <= r.GetHi()-1
		})
	})
}
