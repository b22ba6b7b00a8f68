package rebalance

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Parts of the adds that a group can take. Streams get more groups above the first, so many that each has the second
// at most. They get fewer if these would stay below the third.
const spreadAbove, spreadTo, gatherTo = 0.75, 0.6, 0.4

// evenStreams gives the streams as many groups as they need, and evens them out among these. They get no more: each
// query asks all groups with streams, and adds share fewer entries of the log.
func (m *making) evenStreams(atoms []*atom, ofTenants map[uint64]vector) {
	has := held(atoms)
	holders := slices.Sorted(maps.Keys(has))
	if slices.ContainsFunc(atoms, func(a *atom) bool { return a.pinned || !slices.Contains(m.groups, a.home) }) {
		m.note("streams stay as they are while some are in an operation, or in a group that takes no part")
		return
	}
	want, why, urgent := m.streamGroups(atoms, len(holders))
	lighter := func(by map[uint64]vector) func(a, b uint64) int {
		return func(a, b uint64) int { return cmp.Compare(by[a].over(m.mean).most(), by[b].over(m.mean).most()) }
	}
	groups := slices.SortedStableFunc(slices.Values(holders), lighter(has))
	for len(groups) > want && m.gather(atoms, groups[0], groups[len(groups)-want:]) {
		groups = groups[1:]
	}
	for _, id := range slices.SortedStableFunc(slices.Values(m.groups), lighter(ofTenants)) {
		if len(groups) < want && m.Groups[id].Closed == "" && !slices.Contains(groups, id) {
			groups = append(groups, id)
		}
	}
	if len(groups) < want {
		m.note("%s, but only %d can take streams; to make more: skerry groups create -fill", why, len(groups))
		if urgent && len(holders) == len(m.Groups) {
			m.plan.short = fmt.Sprintf("%s, and the cluster has %d", why, len(m.Groups))
		}
	}
	slices.Sort(groups)
	var ignored []int
	if want == len(holders) && m.sharesOfData(atoms) < 1 {
		ignored = []int{bySize} // few segments wait, and others a moment later
	}
	b := m.newBoard(streams, atoms, groups, nil, ignored...)
	b.even()
	b.judge(len(groups) < len(holders) || len(groups) > len(holders) && m.goal.GetStreamGroups() > 0)
	if got := len(held(atoms)); got < len(groups) {
		m.note("%s, but they can be divided among %d only: too few shards have segments", why, got)
	}
	if len(held(atoms)) == len(holders) {
		if load := sum(atoms); want == len(holders) && vectorOf(load).over(m.mean)[byLoad] > (1+tolerance)*float64(want) {
			m.note("streams stay in %d of the groups, as each more costs each query a call: they take %.0f adds a second, and one group can take %d (group-adds); to spread them all the same: -streams.groups",
				want, load.GetAdds(), m.settings().GroupAddsOrDefault())
		}
		return
	}
	for _, a := range atoms {
		a.why = why
	}
	if urgent {
		m.plan.uneven, m.plan.spreads = append(m.plan.uneven, holders...), want > len(holders)
	}
}

func (m *making) sharesOfData(atoms []*atom) float64 {
	return vectorOf(sum(atoms)).over(m.mean)[bySize]
}

// streamGroups returns how many groups the streams are to have, and why. It is urgent if their adds ask for it.
func (m *making) streamGroups(atoms []*atom, have int) (want int, why string, urgent bool) {
	if asked := int(m.goal.GetStreamGroups()); asked > 0 {
		return asked, fmt.Sprintf("streams are to be in %d of the groups", asked), false
	}
	adds, limit, data := sum(atoms).GetAdds(), float64(m.settings().GroupAddsOrDefault()), m.sharesOfData(atoms)
	groupsAt := func(part float64) int { return int(math.Ceil(adds / (part * limit))) }
	forData := int(math.Round(data))
	enough := max(groupsAt(gatherTo), int(math.Ceil(1.5*data)), clusterv1.DefaultStreamGroups(len(m.Groups)))
	switch {
	case groupsAt(spreadAbove) > have:
		want = max(groupsAt(spreadTo), forData)
		return want, fmt.Sprintf("%.0f adds a second need %d groups", adds, want), true
	case forData > have:
		return forData, fmt.Sprintf("segments are %.1f times a group's share of the data", data), false
	case enough < have && m.automatic():
		return enough, fmt.Sprintf("%.0f adds a second fit into %d of the groups", adds, enough), true
	}
	return have, "", false
}

// gather gives all streams of a group to one of some others; false if none takes them.
func (m *making) gather(atoms []*atom, from uint64, others []uint64) bool {
	leaving := slices.DeleteFunc(slices.Clone(atoms), func(a *atom) bool { return a.owner != from })
	for _, to := range others {
		if m.Groups[to].Closed == "" && m.fits(to, sum(leaving).GetBytes()) {
			m.reserve(to, sum(leaving).GetBytes())
			for _, a := range leaving {
				a.owner = to
			}
			return true
		}
	}
	return false
}
