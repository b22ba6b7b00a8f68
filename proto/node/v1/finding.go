package nodev1

import "fmt"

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
