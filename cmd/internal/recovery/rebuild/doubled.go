package rebuild

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// finalLevel is the level at which Pyroscope's compaction ends.
const finalLevel = 3

// findDoubled corrects the findings of the indexed blocks whose profiles are also in other indexed blocks. It reads a
// block's largest dataset if the times make a copy likely, and the others only if that dataset shares profiles.
func (r *run) findDoubled(ctx context.Context, all []*object, findings []Finding) error {
	largest, whole := newComparison(&r.facts, all, (*candidate).served), newComparison(&r.facts, all, (*candidate).served)
	for _, o := range largest.all {
		if o.served() && r.options.selected(o.object) && !r.options.young(o.object) && largest.cover.hasCloseNeighbour(o) {
			largest.want(o, profileDatasets(o.block)[:1])
		}
	}
	if err := r.readProfiles(ctx, largest); err != nil {
		return err
	}
	largest.listLots()
	var suspects []*candidate
	for i, o := range largest.all {
		if o.inDoubt && (o.unreadable || o.share(anyBlock).elsewhere > 0) {
			whole.wantAll(whole.all[i])
			suspects = append(suspects, whole.all[i])
		}
	}
	if err := r.readProfiles(ctx, whole); err != nil {
		return err
	}
	whole.listLots()
	slices.SortFunc(suspects, func(a, b *candidate) int {
		return cmp.Or(byLevel(b, a), cmp.Compare(b.entry.Size, a.entry.Size), b.location.ID.Compare(a.location.ID))
	})
	dropped := dropDuplicates(slices.Clone(suspects))
	for _, o := range suspects {
		f, sameLevel := &findings[o.number], func(other *candidate) bool { return other.level() == o.level() }
		if o.unreadable && slices.ContainsFunc(whole.cover.around(o, profileDatasets(o.block)), sameLevel) {
			f.Unproven = true
			f.Detail = cmp.Or(f.Detail, "another block of the same level covers the same time range; this block's profiles cannot be compared")
		}
		if err := r.judgeSuspect(ctx, o, dropped, f); err != nil {
			return err
		}
	}
	return nil
}

// judgeSuspect sets a block's verdict by the profiles that it shares with the blocks that are not dropped.
func (r *run) judgeSuspect(ctx context.Context, o *candidate, dropped map[*candidate]bool, f *Finding) error {
	s := o.share(func(other *candidate) bool { return !dropped[other] })
	if s.elsewhere == 0 || !o.madeOfOthers() && 2*s.elsewhere <= s.profiles {
		return nil
	}
	repeat := repeatOf(o, s.in)
	// Compaction has continued, so the scan may have seen both a result and the sources that it replaced.
	if holds, err := repeat.holds(ctx, r.index); err != nil || !holds {
		delete(dropped, o)
		return err
	}
	f.Verdict, f.Detail = Doubled, fmt.Sprintf("its %d profiles are in %s", s.profiles, names(s.in))
	switch {
	case !s.whole():
		f.Verdict = Overlapping
		f.Detail = fmt.Sprintf("%d of its %d profiles are in %s, and the rest are in no other block", s.elsewhere, s.profiles, names(s.in))
	case o.madeOfOthers() || slices.MinFunc(s.in, byLevel).level() < o.level():
		f.Detail += "; -repair cannot remove it now: keep compaction paused, and see docs/repairs.md"
	case r.options.Doubled != nil:
		r.options.Doubled(repeat)
	}
	return nil
}

// served reports whether queries read a block.
func (o *candidate) served() bool { return o.indexed() && !o.absent }

// hasCloseNeighbour reports whether another dataset overlaps a block's largest one by half of the shorter time range, or
// touches its start or end. That holds for a block that is contained in others, but not for consecutive blocks of real tenants.
func (c cover) hasCloseNeighbour(o *candidate) bool {
	datasets := profileDatasets(o.block)
	return len(datasets) > 0 && slices.ContainsFunc(c.beside(o, datasets[0]), func(s span) bool { return closely(s.dataset, datasets[0]) })
}

func closely(a, b *metastorev1.Dataset) bool {
	common := min(a.MaxTime, b.MaxTime) - max(a.MinTime, b.MinTime)
	return a.MaxTime == b.MinTime || a.MinTime == b.MaxTime || 2*common >= min(a.MaxTime-a.MinTime, b.MaxTime-b.MinTime)
}

// share counts a block's profiles, and those of them that have a copy in the blocks "in".
type share struct {
	profiles, elsewhere int
	in                  []*candidate
}

func (s share) whole() bool { return s.profiles > 0 && s.elsewhere == s.profiles }

func anyBlock(*candidate) bool { return true }

// share finds the copies of a block's profiles in those other blocks that count. It is zero for an unreadable block.
func (o *candidate) share(counts func(*candidate) bool) (s share) {
	if o.unreadable {
		return s
	}
	for _, l := range o.holds {
		s.profiles += l.profiles
		if in := filter(o.copiesOf(l), counts); len(in) > 0 {
			s.elsewhere += l.profiles
			s.in = append(s.in, in...)
		}
	}
	slices.SortFunc(s.in, func(a, b *candidate) int { return a.number - b.number })
	s.in = slices.Compact(s.in)
	return s
}

// copiesOf returns the blocks that justify deleting this block's copy of a lot. Two segments are never copies of each other.
func (o *candidate) copiesOf(l *lot) []*candidate {
	return filter(l.holders, func(other *candidate) bool {
		return other != o && other.served() && other.intact() && !other.unreadable && other.level()+o.level() > 0
	})
}

// madeOfOthers reports whether a block appears to be compacted from other indexed blocks. Their next job may produce a
// block with the same id, so this one must not be removed. Fully compacted blocks do not count as sources, because they
// may never be merged.
func (o *candidate) madeOfOthers() bool {
	s := o.share(anyBlock)
	return s.whole() && slices.MinFunc(s.in, byLevel).level() < min(o.level(), finalLevel)
}

// dropDuplicates drops blocks one at a time, until no remaining one is spare: fully contained in other remaining ones.
//
// Each step drops the block that has the largest fraction of its profiles in blocks that must stay, and in a tie the
// first one. So if two series of jobs compacted the same segments, all results of one series are dropped. Keeping some
// of each would leave duplicate profiles wherever a result of one series borders on a result of the other.
func dropDuplicates(suspects []*candidate) map[*candidate]bool {
	dropped, spare, scores := map[*candidate]bool{}, map[*candidate]bool{}, map[*candidate]float64{}
	remains := func(o *candidate) bool { return !dropped[o] }
	rate := func(blocks []*candidate) {
		for _, o := range blocks {
			s := o.share(func(other *candidate) bool { return !dropped[other] && !spare[other] })
			scores[o] = float64(s.elsewhere) / float64(max(s.profiles, 1))
			if o.level() > finalLevel {
				scores[o] -= 2 // A merged block goes last, because another merge of its sources would have its id.
			}
		}
	}
	// A job's results take the place of its sources, unless one of these is needed. Then all of them stay.
	results, incomplete := filter(suspects, (*candidate).madeOfOthers), map[job]bool{}
	for _, o := range results {
		needed := func(source *candidate) bool {
			return source.precedes(o) && (!source.inDoubt || !source.share(source.precedes).whole())
		}
		incomplete[jobOf(o)] = incomplete[jobOf(o)] || slices.ContainsFunc(o.share(anyBlock).in, needed)
	}
	for _, o := range results {
		dropped[o] = incomplete[jobOf(o)]
	}
	for _, o := range filter(suspects, remains) {
		spare[o] = !o.madeOfOthers() && o.share(remains).whole()
	}
	rate(suspects)
	for {
		suspects = slices.DeleteFunc(suspects, func(o *candidate) bool { return dropped[o] || !spare[o] })
		if len(suspects) == 0 {
			return dropped
		}
		best := slices.MaxFunc(suspects, func(a, b *candidate) int { return cmp.Compare(scores[a], scores[b]) })
		dropped[best] = true
		for _, near := range best.share(remains).in {
			if spare[near] && !near.share(remains).whole() { // It now has the only copy of a profile.
				spare[near] = false
				rate(near.share(remains).in)
			}
		}
	}
}
