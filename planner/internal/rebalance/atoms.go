package rebalance

import (
	"math"
	"slices"
	"sort"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// These are the measures that a rebalance evens out.
const (
	byLoad  = iota // CPU cores
	bySize         // bytes
	byWidth        // fraction of the hash space; stands in for the size while there is no data yet
	measures
)

// vector holds a load, a size and a fraction of the hash space, indexed by the constants above.
type vector [measures]float64

func (v vector) plus(o vector) vector  { return vector{v[0] + o[0], v[1] + o[1], v[2] + o[2]} }
func (v vector) minus(o vector) vector { return vector{v[0] - o[0], v[1] - o[1], v[2] - o[2]} }
func (v vector) most() float64         { return max(v[0], v[1], v[2]) }

// over divides v by the argument, measure by measure. Division by 0 gives 0.
func (v vector) over(whole vector) (parts vector) {
	for m := range v {
		if whole[m] > 0 {
			parts[m] = v[m] / whole[m]
		}
	}
	return parts
}

func vectorOf(l *nodev1.Load) vector {
	return vector{byLoad: l.Processors(), bySize: float64(l.GetBytes())}
}

// atom is the smallest span of the hash space that a plan moves. It starts at the position in its field lo, and ends where the next
// atom starts.
type atom struct {
	lo    uint64
	load  *nodev1.Load
	width float64
	// These fields are group ids:
	//   - server: the group that serves the atom now.
	//   - home: the group that will have the atom once the running operations end.
	//   - owner: the group that will have the atom after the plan.
	server, home, owner uint64
	// pinned is set if the atom's range is in a running operation, so that the plan cannot move it.
	pinned bool
	// why is the reason for moving the atom.
	why string
}

func (a *atom) vector() vector { return vectorOf(a.load).plus(vector{byWidth: a.width}) }

// holder returns the index of the atom that contains a position in the hash space.
func holder(atoms []*atom, point uint64) int {
	return sort.Search(len(atoms), func(i int) bool { return atoms[i].lo > point }) - 1
}

// atoms divides a keyspace into atoms. It cuts at each range boundary and at the start of each load sample. It also makes evenly
// spaced cuts that divide the keyspace into the given number of parts.
func (c Cluster) atoms(keyspace clusterv1.Keyspace, survey Survey, parts int) []*atom {
	ranges := c.ranges(&clusterv1.RangeRef{Keyspace: keyspace})
	samples := slices.DeleteFunc(slices.Clone(survey.Samples), func(s *nodev1.LoadSample) bool { return s.GetKeyspace() != keyspace })
	var cuts []uint64
	for _, r := range ranges {
		cuts = append(cuts, r.GetLo())
	}
	for _, s := range samples {
		cuts = append(cuts, s.GetFirst())
		if keyspace == tenants {
			cuts = append(cuts, clusterv1.TenantStart(s.GetFirst()))
		}
	}
	for i := 1; i < parts; i++ {
		cuts = append(cuts, clusterv1.TenantStart((math.MaxUint64/uint64(parts)+1)*uint64(i)))
	}
	slices.Sort(cuts)
	cuts = slices.Compact(cuts)
	atoms := make([]*atom, len(cuts))
	for i, lo := range cuts {
		for !ranges[0].Contains(lo) {
			ranges = ranges[1:]
		}
		a := &atom{lo: lo, load: &nodev1.Load{}, server: ranges[0].GetGroupId(), home: ranges[0].GetGroupId(), pinned: ranges[0].GetOperationId() != 0}
		// A range that is moving counts as part of its target group. Otherwise the plan would overfill that group.
		if a.pinned && copies(c.operation(ranges[0])) {
			a.home = c.operation(ranges[0]).GetAfter()[0].GetGroupId()
		}
		if parts > 0 {
			a.width = float64(cuts[(i+1)%len(cuts)]-lo-1) / math.MaxUint64
		}
		a.owner, atoms[i] = a.home, a
	}
	// The first pass handles the samples that cover a single position in the hash space, which gives each atom its block count. The
	// second pass handles the wider samples, and divides their read load among the atoms in proportion to these block counts.
	for _, spans := range []bool{false, true} {
		for _, s := range samples {
			if spans == (s.GetLast() > s.GetFirst()) {
				spread(s.GetLoad(), atoms[holder(atoms, s.GetFirst()):holder(atoms, max(s.GetFirst(), s.GetLast()))+1])
			}
		}
	}
	return atoms
}

// spread divides a load among atoms, in proportion to each atom's number of blocks.
func spread(load *nodev1.Load, among []*atom) {
	blocks := func(a *atom) float64 { return float64(a.load.GetBlocks()) + a.load.GetAdds() }
	all := 0.0
	for _, a := range among {
		all += blocks(a)
	}
	if len(among) == 1 || all == 0 {
		among[0].load.Add(load)
		return
	}
	for _, a := range among {
		a.load.AddCalls(load, blocks(a)/all)
	}
}

// largeTenant is the threshold above which a tenant's shards may be divided among groups, as a fraction of the load or size that
// each group should have. Smaller tenants stay in one group, because each additional group adds an RPC to every query of the
// tenant.
const largeTenant = 0.5

// A tenant with less than smallTenantBytes of index is never divided, however empty the other groups are.
const smallTenantBytes = 64 << 10

// wholeTenants keeps small tenants (see largeTenant), and those with a size limit, in one piece: it merges such a tenant's
// adjacent atoms if they belong to the same group.
func wholeTenants(atoms []*atom, share vector, survey Survey) (joined []*atom) {
	for len(atoms) > 0 {
		n, sum := 0, vector{}
		for ; n < len(atoms) && clusterv1.TenantStart(atoms[n].lo) == clusterv1.TenantStart(atoms[0].lo); n++ {
			sum = sum.plus(vectorOf(atoms[n].load))
		}
		divisible := sum.over(share).most() > largeTenant && sum[bySize] >= smallTenantBytes
		if divisible {
			_, limited := survey.sizeLimited(atoms[0].lo)
			divisible = !limited
		}
		joined = append(joined, atoms[0])
		for _, a := range atoms[1:n] {
			last := joined[len(joined)-1]
			divided := divisible && vectorOf(last.load) != vector{}
			if divided || a.server != last.server || a.home != last.home || a.pinned != last.pinned {
				joined = append(joined, a)
				continue
			}
			last.load.Add(a.load)
			last.width += a.width
		}
		atoms = atoms[n:]
	}
	return joined
}

// sum returns the total load of the atoms.
func sum(atoms []*atom) *nodev1.Load {
	all := &nodev1.Load{}
	for _, a := range atoms {
		all.Add(a.load)
	}
	return all
}
