package rebuild

import (
	"cmp"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids/copies"
)

// This file is step 3 of the decision. It selects the blocks that the index is to have: a keeper for each lot, and no
// two rivals. That is an exact cover. The lost index was one, so one exists unless objects are lost, a deletion is
// unknown, or clients have sent profiles twice. Every exact cover has each profile once, so it does not matter which
// jobs had really completed.

// choice is what a selection does with a block.
type choice int

const (
	leftOut choice = iota
	chosen
	// Only the operator may add a deferred block, because it overlaps a chosen one, and one of the two is unreadable.
	deferred
)

// selection holds a choice for each block of a comparison, by the block's number.
type selection struct {
	*comparison
	decision Decision
	choices  []choice
	// retried marks the rivals that may both be chosen, because they share only retried pushes.
	retried map[pair]bool
}

type pair struct{ first, second int }

func pairOf(a, b *candidate) pair { return pair{min(a.number, b.number), max(a.number, b.number)} }

// selectBlocks chooses the blocks that the index is to have. Without a restore, all blocks of the index stay.
func selectBlocks(c *comparison, decision Decision) *selection {
	s := &selection{comparison: c, decision: decision, choices: make([]choice, len(c.all))}
	s.selectKeepers()
	for decision != AddOverlapping && s.deferUnproven() {
		s.selectKeepers()
	}
	return s
}

func (s *selection) selectKeepers() {
	s.retried = map[pair]bool{}
	for _, o := range s.all {
		if s.choices[o.number] != deferred {
			s.set(o, s.mustStay(o) || !o.compared && !o.rejected())
		}
	}
	lots := s.neededLots()
	s.keepLots(lots)
	for _, o := range slices.SortedFunc(slices.Values(s.compared()), preferred) {
		if s.mayChoose(o) && s.addsSomething(o) && !slices.ContainsFunc(o.rivals, s.chosen) {
			s.set(o, true)
		}
	}
	s.selectOverlapping(lots)
}

func (s *selection) chosen(o *candidate) bool { return s.choices[o.number] == chosen }

func (s *selection) set(o *candidate, choose bool) {
	s.choices[o.number] = leftOut
	if choose {
		s.choices[o.number] = chosen
	}
}

func (s *selection) mayChoose(o *candidate) bool {
	return !o.rejected() && s.choices[o.number] != deferred
}

// mustStay reports whether the run cannot take a block out of the index, or must leave room for its undo. An
// unreadable object keeps its entry, because no later run could read its footer to add it again.
func (s *selection) mustStay(o *candidate) bool {
	if o.state == indexed {
		return s.options.Restored == nil || o.storeErr != nil && !o.rejected()
	}
	return o.state != unindexed
}

// conflicts returns a block's chosen rivals, except those that share only retried pushes with it.
func (s *selection) conflicts(o *candidate) []*candidate {
	return filter(o.rivals, func(rival *candidate) bool { return s.chosen(rival) && !s.retried[pairOf(o, rival)] })
}

func (s *selection) kept(l *lot) bool { return slices.ContainsFunc(l.keepers, s.chosen) }

// undecided reports whether only the operator can say if the chosen blocks have a lot's profiles.
func (s *selection) undecided(l *lot) bool {
	return !slices.ContainsFunc(l.holders, s.chosen) && s.replaced(l) == copies.Unknown
}

// replaced says whether workers have dropped a lot's profiles in favour of those of a chosen block.
func (s *selection) replaced(l *lot) (best copies.Answer) {
	for _, other := range l.similar {
		if s.chosen(other.in) {
			best = max(best, other.answer())
		}
	}
	return best
}

// needs reports whether the run must bring a lot into the index.
func (s *selection) needs(l *lot) bool {
	ofTenant := s.options.Tenant == "" || s.options.Tenant == l.tenant
	asked := slices.ContainsFunc(l.holders, func(o *candidate) bool { return s.options.asked(o.object) })
	return ofTenant && asked && l.givenUp() == nil && !l.retried
}

// lacks reports whether a lot is needed, and has no chosen keeper, or one that may lack it.
func (s *selection) lacks(l *lot) bool {
	return s.needs(l) && (!s.kept(l) || s.undecided(l)) && !s.hasOtherAttempt(l)
}

// complete reports whether the selection has all those profiles of a block that are needed.
func (s *selection) complete(o *candidate) bool { return !slices.ContainsFunc(o.holds, s.lacks) }

// neededLots returns the lots of the newest objects first, and those for which another attempt may do at the end. If not
// all lots can be kept, the first ones are.
func (s *selection) neededLots() []*lot {
	lots := filter(s.lots, s.needs)
	slices.SortStableFunc(lots, func(a, b *lot) int {
		return cmp.Or(falseFirst(a.compactedRetry(), b.compactedRetry()),
			s.newer(slices.MinFunc(a.holders, s.newer), slices.MinFunc(b.holders, s.newer)))
	})
	return lots
}

// newer orders blocks by how likely the lost index had them.
func (s *selection) newer(a, b *candidate) int {
	return cmp.Or(falseFirst(a.rejected(), b.rejected()), falseFirst(a.unreadable, b.unreadable),
		s.options.lastUsed(b.object).Compare(s.options.lastUsed(a.object)), byLevel(b, a))
}

// preferred orders the keepers of a lot. High levels come first, because they are the last that an old cluster deletes,
// and their compaction is done.
func preferred(a, b *candidate) int {
	return cmp.Or(falseFirst(a.unreadable, b.unreadable), falseFirst(a.lastResort, b.lastResort), byLevel(b, a),
		falseFirst(b.indexed(), a.indexed()), cmp.Compare(a.entry.Size, b.entry.Size), cmp.Compare(a.entry.Name, b.entry.Name))
}

func byLevel(a, b *candidate) int { return cmp.Compare(a.level(), b.level()) }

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

// addsSomething reports whether a block that no lot requires is wanted all the same. It may have only deleted data, which
// the cluster must see to delete it, or profiles that the run does not need. The sources of a removed block add nothing.
func (s *selection) addsSomething(o *candidate) bool {
	return len(o.holds) == 0 || slices.ContainsFunc(o.holds, func(l *lot) bool {
		unwanted := l.givenUp() != nil && l.givenUp().level() > o.level()
		return !slices.ContainsFunc(l.holders, s.chosen) && s.replaced(l) == copies.No && !unwanted
	})
}

// deferUnproven defers the new blocks that are chosen beside an unproven one, and reports whether it found any. It starts
// with the least preferred, so that a readable block does not wait for an unreadable one.
func (s *selection) deferUnproven() (found bool) {
	coming := filter(s.all, func(o *candidate) bool {
		return s.chosen(o) && !o.listed && o.state == unindexed && len(o.unproven) > 0
	})
	slices.SortFunc(coming, preferred)
	for _, o := range slices.Backward(coming) {
		if slices.ContainsFunc(o.unproven, s.chosen) {
			s.choices[o.number] = deferred
			found = true
		}
	}
	return found
}

// selectOverlapping chooses blocks beside their rivals: if the operator asks for that, or if the index has had both all along.
func (s *selection) selectOverlapping(lots []*lot) {
	isNew := func(o *candidate) bool { return s.chosen(o) && !o.listed }
	for _, l := range lots {
		if !s.lacks(l) || s.decision == SkipOverlapping {
			continue
		}
		// Only a block that the backup has beside a similar one is known not to be its source.
		mayBeSource := s.undecided(l) && slices.ContainsFunc(l.similar, func(other similar) bool { return isNew(other.in) })
		allowed := filter(l.holders, func(o *candidate) bool {
			stays := o.listed && !mayBeSource && !slices.ContainsFunc(s.conflicts(o), isNew)
			return !o.rejected() && s.options.asked(o.object) && (stays || s.decision == AddOverlapping)
		})
		if len(allowed) == 0 {
			continue
		}
		best := slices.MinFunc(allowed, s.byDoubling)
		for _, rival := range s.madeRedundant(best) {
			s.set(rival, false)
		}
		s.set(best, true)
	}
}

// byDoubling orders blocks by how many profiles they would double for each missing one that they would bring.
func (s *selection) byDoubling(a, b *candidate) int {
	doubledA, broughtA := s.weigh(a)
	doubledB, broughtB := s.weigh(b)
	return cmp.Or(cmp.Compare(doubledA*broughtB, doubledB*broughtA), byLevel(a, b), s.newer(a, b))
}

func (s *selection) weigh(o *candidate) (doubled, brought int) {
	redundant := s.madeRedundant(o)
	stays := func(holder *candidate) bool { return s.chosen(holder) && !slices.Contains(redundant, holder) }
	for _, l := range o.holds {
		if slices.ContainsFunc(l.holders, stays) {
			doubled += l.profiles
		} else if !s.kept(l) {
			brought += l.profiles
		}
	}
	return doubled, brought
}

// madeRedundant returns the chosen rivals that can make way for a block, because it has all their profiles.
func (s *selection) madeRedundant(o *candidate) []*candidate {
	return filter(o.rivals, func(rival *candidate) bool {
		return s.chosen(rival) && !s.mustStay(rival) && !rival.unreadable &&
			!slices.ContainsFunc(rival.holds, func(l *lot) bool { return !slices.Contains(l.holders, o) }) &&
			!slices.ContainsFunc(rival.keeps, func(l *lot) bool { return !slices.Contains(l.keepers, o) })
	})
}

// stakes returns how many profiles AddOverlapping would double, and how many SkipOverlapping would lose.
func (c *comparison) stakes() (doubled, lost uint64) {
	add, skip := selectBlocks(c, AddOverlapping), selectBlocks(c, SkipOverlapping)
	for _, l := range c.lots {
		more := len(filter(l.keepers, add.chosen)) - max(1, len(filter(l.keepers, skip.chosen)))
		doubled += uint64(max(0, more) * l.profiles)
		if skip.lacks(l) && !add.lacks(l) {
			lost += uint64(l.profiles)
		}
	}
	return doubled, lost
}

// wantUncounted asks for the datasets that overlap nothing, if their blocks are overlapping, or the rivals of such blocks.
// Their profiles must be counted, but belong to known lots. It reports whether there are any.
func (s *selection) wantUncounted() (found bool) {
	for read := range s.wanted {
		s.wanted[read] = false
	}
	overlaps := func(o *candidate) bool { return !s.complete(o) || o.listed && s.chosen(o) && len(s.conflicts(o)) > 0 }
	for _, o := range filter(s.all, func(o *candidate) bool { return !o.rejected() && !o.unreadable && overlaps(o) }) {
		for _, block := range append(s.conflicts(o), o) {
			for _, dataset := range profileDatasets(block.block) {
				if _, known := s.wanted[dataset]; !known {
					s.wanted[dataset], found = true, true
				}
			}
		}
	}
	return found
}
