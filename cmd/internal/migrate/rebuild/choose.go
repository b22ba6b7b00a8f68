package rebuild

import (
	"maps"
	"slices"
	"strings"
)

// finalLevel is the level at which Pyroscope's compaction ends.
const finalLevel = 3

// suspect is a block that shares profiles with others.
type suspect struct {
	*judged
	// parts is nil if the block's profiles cannot be read.
	parts []part
}

// part is a subset of one block's profiles. All profiles in a part have copies in exactly the same other blocks.
type part struct {
	profiles int
	in       []*object
}

// madeOfOthers reports whether the suspect appears to be compacted from other blocks: all its profiles are also in other blocks, and
// some of those have a lower level. The next compaction job over those blocks may produce a block with the suspect's id, so the
// suspect must not be removed. Nor may it count as a copy that allows removing the other blocks.
//
// Fully compacted blocks do not count as lower, because they may never be merged: choose drops them instead.
func (s *suspect) madeOfOthers() bool {
	lower := false
	level := min(s.block.CompactionLevel, finalLevel)
	for _, p := range s.parts {
		if len(p.in) == 0 {
			return false
		}
		lower = lower || slices.ContainsFunc(p.in, func(o *object) bool { return o.block.CompactionLevel < level })
	}
	return lower
}

// share returns three results: the number of the block's profiles, how many of these profiles have a copy in another block, and the
// blocks that hold those copies. Blocks that are marked as gone do not count.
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

// choose marks duplicate blocks as gone, one at a time, until no remaining block is fully contained in others.
//
// A block must stay if it holds a profile that no other block has. In each step, choose drops the block that has the largest
// fraction of its profiles in blocks that must stay. In a tie, it drops the suspect that comes first in the list.
//
// As a result, if two series of jobs compacted the same segments, all results of one series are dropped. Keeping some results of
// each series would leave duplicate profiles wherever a result of one series borders on a result of the other.
func choose(suspects []*suspect, gone map[*object]bool) {
	byObject := map[*object]*suspect{}
	for _, s := range suspects {
		byObject[s.object] = s
	}
	// A block that is not a suspect always stays.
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
		if s.block.CompactionLevel > finalLevel {
			score[position[s]] -= 2 // A merged block goes last, because another merge of its sources would have its id.
		}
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
		// A neighbour of the dropped block (a block that shared profiles with it) may now hold the only copy of those profiles. That
		// changes the score of every block that shares profiles with such a neighbour.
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

// alone reports whether a block holds a profile that no other remaining block has.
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
