package rebuild

import "slices"

// backtracksMax bounds the search for one lot's keeper. If it is reached, the lot's blocks are reported as overlapping.
const backtracksMax = 1000

// search looks depth-first for an exact cover.
type search struct {
	*selection
	// promised marks the lots that have a keeper, and must not lose it again.
	promised map[*lot]bool
	// blockers counts, by block number, the rivals that are pinned: they must stay, or the search is trying them.
	blockers   []int
	backtracks int
}

// keepLots chooses a keeper for as many of the lots as it can, in their order.
func (s *selection) keepLots(lots []*lot) {
	x := &search{selection: s, promised: map[*lot]bool{}, blockers: make([]int, len(s.all))}
	for _, o := range filter(s.all, s.mustStay) {
		x.pin(o, 1)
	}
	for _, l := range lots {
		x.backtracks = backtracksMax
		x.promised[l] = true
		x.promised[l] = x.keepAll([]*lot{l})
	}
}

func (x *search) pin(o *candidate, by int) {
	for _, rival := range o.rivals {
		x.blockers[rival.number] += by
	}
}

// eligible returns the keepers that the search may still choose.
func (x *search) eligible(l *lot) []*candidate {
	return filter(l.keepers, func(o *candidate) bool { return x.mayChoose(o) && x.blockers[o.number] == 0 })
}

// keepAll finds keepers for the open lots, starting with a lot that has few. If it fails, the selection is unchanged.
func (x *search) keepAll(open []*lot) bool {
	for len(open) > 0 && x.kept(open[0]) {
		open = open[1:]
	}
	if len(open) == 0 {
		return true
	}
	fewest := x.eligible(open[0])
	for i := 1; i < len(open) && len(fewest) > 1; i++ {
		if !x.kept(open[i]) && len(x.eligible(open[i])) < len(fewest) {
			fewest = x.eligible(open[i])
		}
	}
	slices.SortFunc(fewest, preferred)
	for _, keeper := range fewest {
		if x.backtracks <= 0 {
			break
		}
		if x.try(keeper, open) {
			return true
		}
		x.backtracks--
	}
	return false
}

// try chooses a keeper. That displaces its chosen rivals, whose promised lots then need other keepers.
func (x *search) try(keeper *candidate, open []*lot) (found bool) {
	displaced := filter(keeper.rivals, x.chosen)
	choose := func(chosen bool) {
		x.set(keeper, chosen)
		for _, o := range displaced {
			x.set(o, !chosen)
		}
	}
	choose(true)
	x.pin(keeper, 1)
	defer func() {
		x.pin(keeper, -1)
		if !found {
			choose(false)
		}
	}()
	for _, o := range displaced {
		for _, l := range o.keeps {
			if !x.promised[l] || x.kept(l) {
				continue
			}
			if len(x.eligible(l)) == 0 {
				return false
			}
			open = append(open, l)
		}
	}
	return x.keepAll(open)
}
