package rebuild

import (
	"cmp"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
)

// This file selects the blocks that the index is to have: a keeper for each lot, and no two rivals. That is an exact
// cover. The lost index was one, so one exists unless objects are lost, a deletion is unknown, or clients have sent
// profiles twice. Every exact cover has each profile once, so it does not matter which jobs had really completed.

// backtracksMax bounds the search for one lot's keeper. If it is reached, the lot's blocks are reported as overlapping.
const backtracksMax = 1000

func byLevel(a, b *object) int { return cmp.Compare(a.level(), b.level()) }

// falseFirst orders two booleans.
func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// preferred orders the keepers of a lot. High levels come first, because they are the last that an old cluster deletes,
// and their compaction is done.
func preferred(a, b *object) int {
	return cmp.Or(falseFirst(a.unreadable, b.unreadable), falseFirst(a.unwanted, b.unwanted), byLevel(b, a),
		falseFirst(b.indexed, a.indexed), cmp.Compare(a.entry.Size, b.entry.Size), cmp.Compare(a.entry.Name, b.entry.Name))
}

// newer orders blocks by how likely the lost index had them. It decides which lots come first if not all can be kept.
func newer(a, b *object) int {
	return cmp.Or(falseFirst(a.barred != "", b.barred != ""), falseFirst(a.unreadable, b.unreadable),
		b.lastUsed.Compare(a.lastUsed), byLevel(b, a))
}

func isChosen(o *object) bool { return o.chosen }

func (l *lot) kept() bool { return slices.ContainsFunc(l.keepers, isChosen) }

// givenUp returns a holder whose profiles an operator has given up, or nil.
func (l *lot) givenUp() *object {
	for _, o := range l.holders {
		if o.removal != nil && !o.removal.Duplicate && !o.removal.Overlapping {
			return o
		}
	}
	return nil
}

// needs reports whether the run must bring a lot into the index.
func (r *run) needs(l *lot) bool {
	ofTenant := r.options.Tenant == "" || r.options.Tenant == l.service.tenant
	return ofTenant && l.givenUp() == nil && slices.ContainsFunc(l.holders, r.asked)
}

// lacking returns those of a block's lots that are needed, and have no chosen keeper, or one that may lack them.
func (r *run) lacking(o *object) []*lot {
	return filter(o.holds, func(l *lot) bool { return r.needs(l) && (!l.kept() || l.undecided()) })
}

// selectBlocks sets object.chosen. Without a restore, all blocks of the index stay.
func (r *run) selectBlocks(compared []*object, lots []*lot) {
	r.selectKeepers(compared, lots)
	for r.options.Overlapping != AddOverlapping && holdBack(compared) {
		r.selectKeepers(compared, lots)
	}
}

// holdBack marks the new blocks that are chosen beside an unproven one, and reports whether it found any. It starts with
// the least preferred, so that a readable block does not wait for an unreadable one.
func holdBack(compared []*object) (found bool) {
	coming := filter(compared, func(o *object) bool { return o.chosen && !o.listed && !o.counts() && len(o.unproven) > 0 })
	slices.SortFunc(coming, preferred)
	for _, o := range slices.Backward(coming) {
		if slices.ContainsFunc(o.unproven, isChosen) {
			o.chosen = false
			o.heldBack = true
			found = true
		}
	}
	return found
}

func (o *object) mayBeChosen() bool { return o.barred == "" && !o.heldBack }

func (r *run) selectKeepers(compared []*object, lots []*lot) {
	for _, o := range compared {
		o.chosen = r.mustStay(o)
		o.blockers = 0
		o.unwanted = o.removal != nil || slices.ContainsFunc(o.holds, func(l *lot) bool {
			return l.givenUp() != nil && l.givenUp().precedes(o)
		})
	}
	for _, o := range filter(compared, isChosen) {
		o.blockRivals(1)
	}
	lots = filter(lots, r.needs)
	for _, l := range lots {
		l.promised = false
		slices.SortFunc(l.keepers, preferred)
		slices.SortFunc(l.holders, newer)
	}
	slices.SortStableFunc(lots, func(a, b *lot) int { return newer(a.holders[0], b.holders[0]) })
	for _, l := range lots {
		l.promised = true
		l.promised = keepAll([]*lot{l}, new(backtracksMax))
	}
	for _, o := range slices.SortedFunc(slices.Values(compared), preferred) {
		if o.mayBeChosen() && o.addsSomething() && !slices.ContainsFunc(o.rivals, isChosen) {
			o.chosen = true
		}
	}
	r.selectOverlapping(lots)
}

// addsSomething reports whether a block that no lot requires is wanted all the same. It may have only deleted data, which
// the cluster must see to delete it, or profiles that the run does not need. The sources of a removed block add nothing.
func (o *object) addsSomething() bool {
	return len(o.holds) == 0 || slices.ContainsFunc(o.holds, func(l *lot) bool {
		repeated := slices.ContainsFunc(l.similar, func(s similar) bool { return s.in.chosen && s.answer() != copies.No })
		return !slices.ContainsFunc(l.holders, isChosen) && !repeated && (l.givenUp() == nil || l.givenUp().level() <= o.level())
	})
}

// selectOverlapping chooses blocks beside their rivals: if the operator asks for that, or if the index has had both all along.
func (r *run) selectOverlapping(lots []*lot) {
	for _, l := range lots {
		if (l.kept() && !l.undecided()) || r.options.Overlapping == SkipOverlapping {
			continue
		}
		for _, o := range slices.SortedFunc(slices.Values(l.holders), r.byDoubling) {
			stays := o.listed && !slices.ContainsFunc(o.rivals, func(rival *object) bool { return rival.chosen && !rival.listed })
			if l.undecided() { // Only a block that the backup has beside the similar one is known not to be its source.
				stays = stays && !slices.ContainsFunc(l.similar, func(s similar) bool { return s.in.chosen && !s.in.listed })
			}
			if o.barred == "" && r.asked(o) && (stays || r.options.Overlapping == AddOverlapping) {
				for _, rival := range r.madeRedundant(o) {
					rival.chosen = false
				}
				o.chosen = true
				break
			}
		}
	}
}

// byDoubling orders blocks by how many profiles they would double for each missing one that they would bring.
func (r *run) byDoubling(a, b *object) int {
	doubledA, broughtA := r.weigh(a)
	doubledB, broughtB := r.weigh(b)
	return cmp.Or(cmp.Compare(doubledA*broughtB, doubledB*broughtA), byLevel(a, b))
}

func (r *run) weigh(o *object) (doubled, brought int) {
	redundant := r.madeRedundant(o)
	stays := func(holder *object) bool { return holder.chosen && !slices.Contains(redundant, holder) }
	for _, l := range o.holds {
		if slices.ContainsFunc(l.holders, stays) {
			doubled += l.profiles
		} else if !l.kept() {
			brought += l.profiles
		}
	}
	return doubled, brought
}

// madeRedundant returns the chosen rivals that can make way for a block, because it has all their profiles.
func (r *run) madeRedundant(o *object) []*object {
	return filter(o.rivals, func(rival *object) bool {
		return rival.chosen && !r.mustStay(rival) && !rival.unreadable &&
			!slices.ContainsFunc(rival.holds, func(l *lot) bool { return !slices.Contains(l.holders, o) }) &&
			!slices.ContainsFunc(rival.keeps, func(l *lot) bool { return !slices.Contains(l.keepers, o) })
	})
}

// mustStay reports whether the run cannot take a block out of the index.
func (r *run) mustStay(o *object) bool { return o.busy || (o.counts() && r.options.Restored == nil) }

// eligible returns the keepers that the search may still choose.
func (l *lot) eligible() []*object {
	return filter(l.keepers, func(o *object) bool { return o.mayBeChosen() && o.blockers == 0 })
}

func (o *object) blockRivals(by int) {
	for _, rival := range o.rivals {
		rival.blockers += by
	}
}

// keepAll searches depth-first for keepers of the open lots. A keeper displaces its chosen rivals, whose promised lots
// then need other keepers. If the search fails, the selection is unchanged.
func keepAll(open []*lot, backtracks *int) bool {
	for len(open) > 0 && open[0].kept() {
		open = open[1:]
	}
	if len(open) == 0 {
		return true
	}
	fewest := open[0].eligible()
	for i := 1; i < len(open) && len(fewest) > 1; i++ {
		if !open[i].kept() && len(open[i].eligible()) < len(fewest) {
			fewest = open[i].eligible()
		}
	}
	for _, keeper := range fewest {
		if *backtracks <= 0 {
			break
		}
		if tryKeeper(keeper, open, backtracks) {
			return true
		}
		*backtracks--
	}
	return false
}

func tryKeeper(keeper *object, open []*lot, backtracks *int) (found bool) {
	displaced := filter(keeper.rivals, isChosen)
	choose := func(chosen bool) {
		keeper.chosen = chosen
		for _, o := range displaced {
			o.chosen = !chosen
		}
	}
	choose(true)
	keeper.blockRivals(1)
	defer func() {
		keeper.blockRivals(-1)
		if !found {
			choose(false)
		}
	}()
	for _, o := range displaced {
		for _, l := range o.keeps {
			if !l.promised || l.kept() {
				continue
			}
			if len(l.eligible()) == 0 {
				return false
			}
			open = append(open, l)
		}
	}
	return keepAll(open, backtracks)
}
