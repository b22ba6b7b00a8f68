package rebalance

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Gains and costs are measured in shares. One share is the load or data size that each group would have in a balanced cluster.
const (
	// loadWeight says how much more load counts than data size, when a group has more than its share of them.
	loadWeight = 2
	// copyCost is the cost of copying one share of data. cutCost is the cost of a further range, and the gain of merging two.
	// tenantCutCost is the cost of splitting a range inside a tenant.
	copyCost, cutCost, tenantCutCost = 0.2, 0.05, 0.065
	// The gain of a move must exceed its cost by at least gainLeast.
	gainLeast = 0.05
	// A group lacks data or load until it has this part of a share of either.
	filled = 0.9
	// A plan is worthwhile if it brings an unbalanced group closer to its share. The constant tolerance is how far a group may be
	// from its share without counting as unbalanced. The constant relief is the least improvement that the plan must achieve.
	tolerance, relief = 0.2, 0.1
	// These constants limit the search for the best move. The search tries about cutsPerShare split positions within each share of
	// load or data. In each run of adjacent atoms, it tries about startsMost positions as the start of the move.
	cutsPerShare, startsMost = 64, 128
)

// A measure is ignored unless its total over all groups exceeds a minimum: 0.01 cores for load, and 64 KiB for size.
var countsFrom = vector{byLoad: 0.01, bySize: 64 << 10}

// board assigns the atoms (the smallest movable parts) of one keyspace to groups.
//
// Invariant ExcessFalls: each reassignment lowers the sum of the groups' imbalances and of the cost of the ranges by at least
// gainLeast, and the fair share does not depend on the assignment. So the algorithm terminates, and a second run on its result
// changes nothing (TestNothingIsLeftAfterAPlan).
type board struct {
	*planning
	keyspace clusterv1.Keyspace
	atoms    []*atom
	// groupShares has one entry per group, sorted by group id.
	groupShares []*groupShare
	// share is the load and size that each group should have. It is 0 for a measure that this board does not balance.
	share vector
}

// groupShare holds one group's load and size, as multiples of the fair share. The field `had` holds the values before planning, and
// the field `has` holds the current values.
type groupShare struct {
	Group
	id       uint64
	had, has vector
	// atoms holds the sorted indexes of the group's atoms.
	atoms []int
}

// newBoard prepares to assign atoms to the given groups. The parameter `fixed` holds the load that each group has in addition to
// these atoms, and that cannot be moved.
func (m *planning) newBoard(keyspace clusterv1.Keyspace, atoms []*atom, groups []uint64, fixed map[uint64]vector, ignored ...int) *board {
	b := &board{planning: m, keyspace: keyspace, atoms: atoms}
	var whole []vector
	byID := map[uint64]*groupShare{}
	for _, id := range groups {
		byID[id] = &groupShare{Group: m.Groups[id], id: id, has: fixed[id]}
		b.groupShares, whole = append(b.groupShares, byID[id]), append(whole, fixed[id])
	}
	for i, a := range atoms {
		if h := byID[a.owner]; h != nil {
			h.has, h.atoms, whole = h.has.plus(a.vector()), append(h.atoms, i), append(whole, a.vector())
		}
	}
	for measure := range measures {
		if !slices.Contains(ignored, measure) {
			b.share[measure] = fairShare(whole, measure, len(groups))
		}
	}
	if keyspace == tenants {
		b.share[byLoad] = m.beyondNoise(b.share[byLoad])
	}
	for _, h := range b.groupShares {
		h.has = h.has.over(b.share)
		h.had = h.has
	}
	return b
}

// fairShare returns how much of one measure, such as load or size, each group should have. That is normally the mean over all
// groups. But an indivisible item that is larger than the mean is assumed to get a group to itself. The remaining items are then
// averaged over the remaining groups. The result is never below a quarter of the overall mean, because smaller amounts are not
// worth evening out.
func fairShare(whole []vector, measure, groups int) float64 {
	rest := 0.0
	for _, v := range whole {
		rest += v[measure]
	}
	if rest <= countsFrom[measure] {
		return 0
	}
	least := rest / float64(groups) / 4
	whole = slices.DeleteFunc(slices.Clone(whole), func(v vector) bool { return v[measure] <= least })
	slices.SortFunc(whole, func(a, b vector) int { return cmp.Compare(b[measure], a[measure]) })
	for ; groups > 1 && len(whole) > 0 && whole[0][measure] > rest/float64(groups); whole, groups = whole[1:], groups-1 {
		rest -= whole[0][measure]
	}
	return max(rest/float64(groups), least)
}

func excess(has vector) float64 {
	return loadWeight*max(0, has[byLoad]-1) + max(0, has[bySize]-1) + max(0, has[byWidth]-1)
}

// lack lets a new group be filled from a few others, even if none of them has much excess.
func lack(has vector) float64 { return max(0, filled-has.most()) }

func imbalance(has vector) float64 { return excess(has) + lack(has) }

// reassignment is a proposed move of adjacent atoms to another group. The moved atoms are atoms[first:end] of the source group.
type reassignment struct {
	to         *groupShare
	first, end int
	piece      vector
	bytes      uint64
	gain       float64
}

// even removes the groups' excess, and then fills groups that still lack much. In the opposite order, the first groups would give
// away more than their excess, and the others would have to make up for it.
func (b *board) even() {
	b.lower(excess)
	b.lower(imbalance)
}

// lower reassigns atoms, starting with the fullest groups, until no reassignment gains enough. The function rates the targets.
func (b *board) lower(rate func(vector) float64) {
	for dealt := true; dealt; {
		dealt = false
		for _, from := range slices.SortedStableFunc(slices.Values(b.groupShares), func(x, y *groupShare) int { return cmp.Compare(excess(y.has), excess(x.has)) }) {
			for excess(from.has) > 0 && b.reassignments < clusterv1.MaxPlannedMoves {
				d := b.best(from, rate)
				if d.to == nil {
					break
				}
				b.give(from, d)
				dealt = true
			}
		}
	}
}

// cut is a position in a group's list of atoms at which a reassignment may start or end. It also holds the total load and size of
// the atoms before that position.
type cut struct {
	at     int
	before vector
	bytes  uint64
	cost   float64
}

// stretches finds the runs of adjacent atoms that a group can give away, and returns the positions at which each run may be split.
func (b *board) stretches(h *groupShare) (all [][]cut) {
	var cuts []cut
	var here cut
	for at, i := range h.atoms {
		a := b.atoms[i]
		if a.pinned {
			continue
		}
		next := cut{at + 1, here.before.plus(a.vector().over(b.share)), here.bytes + a.load.GetBytes(), 0}
		here.at = at
		if len(cuts) == 0 {
			cuts = append(cuts, here)
		} else if next.before.minus(cuts[len(cuts)-1].before).most() > 1.0/cutsPerShare {
			here.cost = cutCost
			if b.keyspace == tenants && a.lo != clusterv1.TenantStart(a.lo) {
				here.cost = tenantCutCost
			}
			cuts = append(cuts, here)
		}
		here = next
		if at+1 == len(h.atoms) || h.atoms[at+1] != i+1 || b.atoms[i+1].pinned {
			all, cuts = append(all, append(cuts, here)), nil
		}
	}
	return all
}

// takers returns the target groups that are worth trying: the two emptiest groups overall, and the two emptiest in each single
// measure, such as load or size.
func (b *board) takers(from *groupShare) (takers []*groupShare) {
	open := slices.DeleteFunc(slices.Clone(b.groupShares), func(h *groupShare) bool { return h == from || h.Closed != "" || b.full[h.id] != "" })
	for _, by := range []vector{{loadWeight, 1, 1}, {byLoad: 1}, {bySize: 1}, {byWidth: 1}} {
		fill := func(h *groupShare) float64 { return by[0]*h.has[0] + by[1]*h.has[1] + by[2]*h.has[2] }
		for range min(2, len(open)) {
			h := slices.MinFunc(open, func(x, y *groupShare) int { return cmp.Compare(fill(x), fill(y)) })
			takers, open = append(takers, h), slices.DeleteFunc(open, func(other *groupShare) bool { return other == h })
		}
	}
	return takers
}

// neighbour returns the group that has the atom with the given index and may receive atoms, or nil.
func (b *board) neighbour(index int) *groupShare {
	if index < 0 || index == len(b.atoms) || b.atoms[index].pinned {
		return nil
	}
	at := slices.IndexFunc(b.groupShares, func(h *groupShare) bool { return h.id == b.atoms[index].owner })
	if at < 0 || b.groupShares[at].Closed != "" || b.full[b.groupShares[at].id] != "" {
		return nil
	}
	return b.groupShares[at]
}

// best returns the reassignment that improves the balance most. Its target is nil if none improves it enough.
func (b *board) best(from *groupShare, rate func(vector) float64) reassignment {
	best, takers := reassignment{gain: gainLeast}, b.takers(from)
	lacking := 0.0 // the most that any target can gain
	for _, h := range b.groupShares {
		lacking = max(lacking, rate(h.has)-excess(h.has))
	}
	for _, cuts := range b.stretches(from) {
		last := len(cuts) - 1
		left, right := b.neighbour(from.atoms[cuts[0].at]-1), b.neighbour(from.atoms[cuts[last].at-1]+1)
		targets := slices.DeleteFunc(append(slices.Clone(takers), left, right), func(h *groupShare) bool { return h == nil })
		for i := 0; i < last; i += 1 + len(cuts)/startsMost {
			for j := i + 1; j <= min(last, i+4*cutsPerShare); j++ {
				piece, bytes := cuts[j].before.minus(cuts[i].before), cuts[j].bytes-cuts[i].bytes
				// Charge a small cost for the moved load as well as for the copied data, so that the smaller of two equally good moves wins.
				cost := copyCost*max(piece[bySize], piece[byWidth], piece[byLoad]/4) + cuts[i].cost + cuts[j].cost
				eased := imbalance(from.has) - imbalance(from.has.minus(piece)) - cost
				if eased+lacking+2*cutCost <= best.gain {
					continue
				}
				for _, to := range targets {
					gain := eased + rate(to.has) - rate(to.has.plus(piece))
					if i == 0 && to == left {
						gain += cutCost
					}
					if j == last && to == right {
						gain += cutCost
					}
					if gain > best.gain+1e-9 && b.fits(to.id, bytes) {
						best = reassignment{to, cuts[i].at, cuts[j].at, piece, bytes, gain}
					}
				}
			}
		}
	}
	if best.to == nil && slices.ContainsFunc(takers, func(h *groupShare) bool { return b.full[h.id] != "" }) {
		return b.best(from, rate) // a target had no disk space, so try again with other targets
	}
	return best
}

var measureNames = [measures]string{"the load", "the data", "the hash space"}

func (b *board) give(from *groupShare, d reassignment) {
	why := fmt.Sprintf("makes room in group %d for a more urgent move", from.id)
	var all vector
	for _, h := range b.groupShares {
		all = all.plus(h.had)
	}
	part := from.had.over(all)
	if worst, times := slices.Index(part[:], part.most()), part.most()*float64(len(b.groupShares)); times > 1 {
		why = fmt.Sprintf("group %d has %.2f times its share of %s", from.id, times, measureNames[worst])
	}
	for _, i := range from.atoms[d.first:d.end] {
		a := b.atoms[i]
		a.owner, a.why = d.to.id, cmp.Or(a.why, why)
	}
	d.to.atoms = append(d.to.atoms, from.atoms[d.first:d.end]...)
	slices.Sort(d.to.atoms)
	from.atoms = slices.Delete(from.atoms, d.first, d.end)
	from.has, d.to.has = from.has.minus(d.piece), d.to.has.plus(d.piece)
	b.reserve(d.to.id, d.bytes)
	b.reassignments++
}

// judge undoes the reassignments if they improve the balance too little, unless the caller insists on keeping them. It also
// records the groups whose imbalance is large enough for an automatic rebalance.
func (b *board) judge(insists bool) {
	worth := insists
	for measure := range measures {
		fullest := 0.0
		for _, h := range b.groupShares {
			fullest = max(fullest, h.had[measure]*b.share[measure])
		}
		for _, h := range b.groupShares {
			if off := math.Abs(h.had[measure] - 1); off > tolerance && off-math.Abs(h.has[measure]-1) >= relief {
				worth = true
				if fullest >= b.urgentFrom()[measure] {
					b.plan.uneven = append(b.plan.uneven, h.id)
				}
			}
		}
	}
	for _, a := range b.atoms {
		if !worth {
			a.owner = a.home
		}
	}
}
