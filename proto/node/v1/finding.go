package nodev1

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// groupNamesMax limits how many groups one finding lists.
const groupNamesMax = 10

// GroupNames formats a list of group ids for a finding, and truncates a long list.
func GroupNames(groups []uint64) string {
	switch {
	case len(groups) > groupNamesMax:
		return fmt.Sprintf("groups %s and %d more", joinFormatted("%d", groups[:groupNamesMax]), len(groups)-groupNamesMax)
	case len(groups) > 1:
		return "groups " + joinFormatted("%d", groups)
	}
	return strings.TrimSpace("group " + joinFormatted("%d", groups))
}

// stallsMax limits the stalls of one duty that are reported.
const stallsMax = 5

// LongestStalls returns the longest stalls of each duty, one for each tenant. Those that name an object come first. It
// reorders its argument.
func LongestStalls(all []*Stall) (longest []*Stall) {
	slices.SortStableFunc(all, func(a, b *Stall) int {
		return cmp.Or(cmp.Compare(a.Duty, b.Duty), cmp.Compare(b.Object, a.Object), cmp.Compare(b.Lasting, a.Lasting))
	})
	tenants := map[Stall_Duty][]string{}
	for _, s := range all {
		if known := tenants[s.Duty]; len(known) < stallsMax && !slices.Contains(known, s.Tenant) {
			tenants[s.Duty] = append(known, s.Tenant)
			longest = append(longest, s)
		}
	}
	return longest
}

// StreamNames lists the streams, such as "streams 1, 4".
func (f *FullOutboxes) StreamNames() string {
	noun := "stream "
	if len(f.GetStreams()) > 1 {
		noun = "streams "
	}
	return noun + joinFormatted("%d", f.GetStreams())
}

// TenantNames lists the tenants in quotes, and counts those that the list leaves out.
func (f *FullOutboxes) TenantNames() string {
	names := cmp.Or(joinFormatted("%.128q", f.GetTenants()), "none yet")
	if listed := uint64(len(f.GetTenants())); listed < f.GetTenantCount() {
		names += fmt.Sprintf(" and %d more", f.GetTenantCount()-listed)
	}
	return names
}

func joinFormatted[T any](format string, values []T) string {
	texts := make([]string, len(values))
	for i, value := range values {
		texts[i] = fmt.Sprintf(format, value)
	}
	return strings.Join(texts, ", ")
}
