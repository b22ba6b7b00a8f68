package nodev1

import (
	"cmp"
	"fmt"
	"slices"
)

// groupNamesMax limits how many groups one finding lists.
const groupNamesMax = 10

// GroupNames formats a list of group ids for a finding, and truncates a long list.
func GroupNames(groups []uint64) string {
	names := "group"
	if len(groups) > 1 {
		names = "groups"
	}
	for i, id := range groups {
		if i == groupNamesMax {
			return names + fmt.Sprintf(" and %d more", len(groups)-i)
		}
		if i > 0 {
			names += ","
		}
		names += fmt.Sprintf(" %d", id)
	}
	return names
}

// LongestStalls returns the longest stall of each duty. It reorders its argument.
func LongestStalls(all []*Stall) []*Stall {
	slices.SortStableFunc(all, func(a, b *Stall) int { return cmp.Or(cmp.Compare(a.Duty, b.Duty), cmp.Compare(b.Lasting, a.Lasting)) })
	return slices.CompactFunc(all, func(a, b *Stall) bool { return a.Duty == b.Duty })
}
