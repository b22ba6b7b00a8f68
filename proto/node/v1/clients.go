package nodev1

import (
	"cmp"
	"slices"
)

// LatestClients returns the most recently served clients of each role, each once, and the latest first.
func LatestClients(all []*ServedClient, perRole int) (latest []*ServedClient) {
	seen := map[ServedClient_Role]map[string]bool{}
	bySilence := func(a, b *ServedClient) int { return cmp.Compare(a.GetSilentFor(), b.GetSilentFor()) }
	for _, c := range slices.SortedStableFunc(slices.Values(all), bySilence) {
		if seen[c.GetRole()] == nil {
			seen[c.GetRole()] = map[string]bool{}
		}
		if ofRole := seen[c.GetRole()]; !ofRole[c.GetClient()] && len(ofRole) < perRole {
			ofRole[c.GetClient()] = true
			latest = append(latest, c)
		}
	}
	return latest
}
