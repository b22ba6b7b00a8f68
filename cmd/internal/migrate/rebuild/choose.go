package rebuild

import (
	"maps"
	"slices"
	"strings"
)

// suspect is a block that shares profiles with others.
type suspect struct {
	*judged
	// nil if its profiles cannot be read.
	parts []part
}

// part is the profiles of a block that the same others hold.
type part struct {
	profiles int
	in       []*object
}

// madeOfOthers tells whether blocks of lower levels hold profiles of a block that is
// nowhere alone: their next job may make a block of the very same id. So it must not be
// removed; nor must they, for its sake.
func (s *suspect) madeOfOthers() bool {
	lower := false
	for _, p := range s.parts {
		if len(p.in) == 0 {
			return false
		}
		lower = lower || slices.ContainsFunc(p.in, func(o *object) bool { return o.block.CompactionLevel < s.block.CompactionLevel })
	}
	return lower
}

// share counts the profiles, and those that are in blocks which stay, and names these.
func (s *suspect) share(gone map[*object]bool) (profiles, elsewhere int, in []*object) {
	holders := map[*object]bool{}
	for _, p := range s.parts {
		profiles += p.profiles
		stays := slices.DeleteFunc(slices.Clone(p.in), func(o *object) bool { return gone[o] })
		if len(stays) > 0 {
			elsewhere += p.profiles
		}
		for _, o := range stays {
			holders[o] = true
		}
	}
	return profiles, elsewhere, slices.SortedFunc(maps.Keys(holders), func(a, b *object) int { return strings.Compare(a.entry.Name, b.entry.Name) })
}

// choose says which suspects go, one after the other, until none is left that is wholly in
// others. First goes what has most in common with blocks that must stay, as they hold
// something alone: of two chains of jobs over the same segments one goes as a whole,
// and not some of each. Without such, the first goes.
func choose(suspects []*suspect, gone map[*object]bool) {
	byObject := map[*object]*suspect{}
	for _, s := range suspects {
		byObject[s.object] = s
	}
	// What is no suspect stays, whatever happens.
	stays := map[*object]bool{}
	score := make([]float64, len(suspects))
	position := map[*suspect]int{}
	for i, s := range suspects {
		position[s] = i
		stays[s.object] = s.alone(gone)
	}
	rate := func(s *suspect) {
		profiles, common := 0, 0
		for _, p := range s.parts {
			profiles += p.profiles
			if slices.ContainsFunc(p.in, func(o *object) bool { return !gone[o] && (byObject[o] == nil || stays[o]) }) {
				common += p.profiles
			}
		}
		score[position[s]] = float64(common) / float64(max(profiles, 1))
	}
	for _, s := range suspects {
		rate(s)
	}
	for {
		best := -1
		for i, s := range suspects {
			if !gone[s.object] && !stays[s.object] && (best < 0 || score[i] > score[best]) {
				best = i
			}
		}
		if best < 0 {
			return
		}
		gone[suspects[best].object] = true
		// Its neighbours may hold something alone by now, which matters to theirs.
		changed := map[*suspect]bool{}
		for _, near := range suspects[best].neighbours(byObject) {
			stays[near.object] = near.alone(gone)
			changed[near] = true
			for _, far := range near.neighbours(byObject) {
				changed[far] = true
			}
		}
		for s := range changed {
			rate(s)
		}
	}
}

// alone tells whether a block holds anything that no other does which is left.
func (s *suspect) alone(gone map[*object]bool) bool {
	return len(s.parts) == 0 || slices.ContainsFunc(s.parts, func(p part) bool {
		return !slices.ContainsFunc(p.in, func(o *object) bool { return !gone[o] })
	})
}

func (s *suspect) neighbours(suspects map[*object]*suspect) []*suspect {
	found := map[*suspect]bool{}
	for _, p := range s.parts {
		for _, o := range p.in {
			if near := suspects[o]; near != nil {
				found[near] = true
			}
		}
	}
	return slices.Collect(maps.Keys(found))
}
