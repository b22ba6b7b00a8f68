package rebalance

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// presumedShards is the number of shards that is assumed when idle streams are divided among groups. The shards are numbered from
// 1, as in Pyroscope. Simply dividing the hash space into equal parts would not work: so few shards are spread unevenly over the
// hash space, so the parts would get unequal numbers of shards.
const presumedShards = 64

// shardAtoms divides the stream keyspace into atoms when the streams have too little load to balance by load. It starts an atom at
// each shard that receives new blocks, and makes all of these shards count equally. If there are too few such shards for the number
// of groups, it instead assumes presumedShards shards, or four shards per group if that is more.
func (c Cluster) shardAtoms(survey Survey, groups int) []*atom {
	var points []uint64
	for _, s := range survey.Samples {
		if s.GetKeyspace() == streams && s.GetLoad().GetAdds() > 0 {
			points = append(points, s.GetFirst())
		}
	}
	slices.Sort(points)
	points = slices.Compact(points)
	if len(points) < 2*groups {
		points = nil
		survey.Samples = slices.Clone(survey.Samples)
		for shard := range max(presumedShards, 4*groups) {
			point := clusterv1.StreamPoint(uint32(shard + 1))
			points = append(points, point)
			survey.Samples = append(survey.Samples, &nodev1.LoadSample{Keyspace: streams, First: point, Last: point})
		}
	}
	atoms := c.atoms(streams, survey, 0)
	for _, point := range points {
		atoms[holder(atoms, point)].width += 1 / float64(len(points))
	}
	return atoms
}

// evenStreams chooses the groups that should own streams, and balances the streams among them.
func (m *planning) evenStreams(atoms []*atom, count streamCount, ofTenants map[uint64]vector) {
	m.plan.StreamGroupsBefore, m.plan.StreamGroupsAfter = uint32(count.have), uint32(count.have)
	if zones := m.Capacity.SmallZones; len(zones) > 0 {
		m.note("the zones differ in size, so the smallest limits the number of groups: add nodes to zone %s", strings.Join(zones, " and zone "))
	}
	if slices.ContainsFunc(atoms, func(a *atom) bool { return a.pinned || !slices.Contains(m.groups, a.home) && !m.isSurplus(a.home) }) {
		m.note("no streams are moved while any stream is part of an operation, or is in a group that the plan leaves out")
		m.plan.Resizes = min(count.want, len(m.Shared())) != count.have
		return
	}
	holders := slices.Sorted(maps.Keys(held(atoms)))
	groups := m.chooseStreamGroups(held(atoms), count.want, ofTenants)
	if len(groups) < count.want {
		m.note("%s, but only %d of the groups can take streams; to create more groups: skerry groups create -fill", count.why, len(groups))
	}
	m.vacate(atoms, groups, func(id uint64) bool { return !slices.Contains(groups, id) })
	var ignored []int
	if vectorOf(sum(atoms)).over(m.mean)[bySize] < 1 {
		ignored = []int{bySize} // the segments are less than one group's share of the data, and are short-lived, so ignore their size
	}
	b := m.newBoard(streams, atoms, groups, nil, ignored...)
	b.even()
	b.judge(!slices.Equal(groups, holders))
	got := len(held(atoms))
	if got < len(groups) {
		m.note("%s, but the streams can be divided among only %d of the groups: too few shards have segments", count.why, got)
	}
	if got == count.have {
		return
	}
	for _, a := range atoms {
		a.why = cmp.Or(count.why, a.why)
	}
	m.plan.StreamGroupsAfter = uint32(got)
	m.plan.Resizes, m.plan.resizeReason, m.plan.spreads = true, count.why, count.overloaded
}

// chooseStreamGroups returns the groups that should have streams, at most the wanted number, sorted by id. It first picks the
// groups that already have the most streams. If more are needed, it picks those whose nodes hold the fewest stream replicas, so
// that few replicas have to move afterwards.
func (m *planning) chooseStreamGroups(has map[uint64]vector, want int, ofTenants map[uint64]vector) []uint64 {
	groups := slices.DeleteFunc(slices.Sorted(maps.Keys(has)), m.isSurplus)
	slices.SortStableFunc(groups, func(a, b uint64) int { return m.lighter(has)(b, a) })
	groups = groups[:min(want, len(groups))]
	for len(groups) < want {
		candidates := slices.DeleteFunc(slices.Clone(m.groups), func(id uint64) bool { return m.Groups[id].Closed != "" || slices.Contains(groups, id) })
		if len(candidates) == 0 {
			break
		}
		replicas := map[string]int{}
		for _, id := range groups {
			for _, node := range m.Groups[id].Nodes {
				replicas[node]++
			}
		}
		shared := func(id uint64) (count int) {
			for _, node := range m.Groups[id].Nodes {
				count += replicas[node]
			}
			return count
		}
		groups = append(groups, slices.MinFunc(candidates, func(a, b uint64) int {
			return cmp.Or(cmp.Compare(shared(a), shared(b)), m.lighter(ofTenants)(a, b))
		}))
	}
	slices.Sort(groups)
	return groups
}

// lighter returns a function that orders groups by their load and size, the lightest first.
func (m *planning) lighter(has map[uint64]vector) func(a, b uint64) int {
	return func(a, b uint64) int {
		return cmp.Or(cmp.Compare(has[a].over(m.mean).most(), has[b].over(m.mean).most()), cmp.Compare(has[a][byWidth], has[b][byWidth]))
	}
}
