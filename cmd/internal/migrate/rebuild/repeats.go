package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// comparedMax limits the datasets that are compared concurrently, because the digests of a large dataset take about 100 MB.
const comparedMax = 8

// comparison holds the state of the search for doubled blocks among one shard's indexed blocks.
type comparison struct {
	*run
	cover cover
	// gone marks the blocks that are duplicates, or whose objects are gone. They no longer count as holding any profile.
	gone map[*object]bool
}

// findDoubled finds the blocks whose profiles are also in other blocks. It reads profiles only where the time ranges make
// that likely (see suspected). The function choose then decides which duplicates are dropped.
func (c *comparison) findDoubled(ctx context.Context, candidates []*judged) error {
	var mu sync.Mutex
	var suspects []*suspect
	var deleted []*judged
	err := each(ctx, min(c.options.Concurrency, comparedMax), candidates, func(ctx context.Context, j *judged) error {
		var parts []part
		suspected, err := c.suspected(ctx, j.object)
		if err == nil && suspected {
			parts, err = c.parts(ctx, j.object, profileDatasets(j.block))
		}
		mu.Lock()
		defer mu.Unlock()
		switch {
		case errors.Is(err, objects.ErrNotFound): // A worker has deleted the object since the listing.
			deleted = append(deleted, j)
		case errors.Is(err, profileids.ErrUnreadable):
			suspects = append(suspects, &suspect{judged: j})
		case err != nil:
			return err
		case suspected:
			suspects = append(suspects, &suspect{judged: j, parts: parts})
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, j := range deleted {
		c.gone[j.object] = true
	}
	slices.SortFunc(suspects, func(a, b *suspect) int {
		return cmp.Or(cmp.Compare(b.block.CompactionLevel, a.block.CompactionLevel), cmp.Compare(b.entry.Size, a.entry.Size), b.location.ID.Compare(a.location.ID))
	})
	for _, s := range suspects {
		if s.madeOfOthers() {
			c.gone[s.object] = true
		}
	}
	choose(suspects, c.gone)
	for _, s := range suspects {
		if err := c.conclude(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// conclude sets a block's verdict, based on the profiles that it shares with the remaining blocks.
func (c *comparison) conclude(ctx context.Context, s *suspect) error {
	if s.parts == nil {
		if slices.ContainsFunc(c.cover.around(s.object, profileDatasets(s.block)), func(o *object) bool { return o.level() == s.level() }) {
			s.doubt = "another block of the same level covers the same time range; this block's profiles cannot be compared"
		}
		return nil
	}
	made := s.madeOfOthers()
	profiles, elsewhere, in := s.share(c.gone)
	if !made && 2*elsewhere <= profiles {
		return nil
	}
	repeat := repeatOf(s.object, in)
	// Check that all these blocks are still indexed. Compaction continued during the scan, so the scan may have seen both a
	// compaction result and the sources that it replaced.
	if holds, err := repeat.holds(ctx, c.index); err != nil || !holds {
		delete(c.gone, s.object)
		return err
	}
	switch {
	case elsewhere < profiles:
		s.verdict, s.detail = Overlapping, fmt.Sprintf("%d of its %d profiles are in %s, and the rest are in no other block", elsewhere, profiles, names(in))
	case made || slices.ContainsFunc(in, func(o *object) bool { return o.block.CompactionLevel < s.block.CompactionLevel }):
		s.verdict, s.detail = Doubled, fmt.Sprintf("its %d profiles are in %s; this block can be removed once those blocks are compacted", profiles, names(in))
	default:
		s.verdict, s.detail = Doubled, fmt.Sprintf("its %d profiles are in %s", profiles, names(in))
		c.doubled(repeat)
	}
	return nil
}

func names(of []*object) string {
	const few = 3
	var ids []string
	for _, o := range of[:min(few, len(of))] {
		ids = append(ids, o.block.Id)
	}
	if len(of) > few {
		ids = append(ids, fmt.Sprintf("%d more", len(of)-few))
	}
	return strings.Join(ids, ", ")
}

// suspected reports whether a block may duplicate others, and so must be compared in full.
//
// If a block is fully contained in others, each of its datasets has a close neighbour: a dataset in another block that overlaps it
// by at least half of the shorter of their two time ranges, or that touches its start or end. Consecutive blocks of real tenants had
// no such neighbours.
//
// Only the block's largest dataset is tested. If it has a close neighbour, its profiles are read, and decide whether the whole block
// is compared.
func (c *comparison) suspected(ctx context.Context, o *object) (bool, error) {
	datasets := profileDatasets(o.block)
	if len(datasets) == 0 {
		return false, nil
	}
	if !slices.ContainsFunc(c.cover.beside(o, datasets[0]), func(s span) bool { return closely(s.dataset, datasets[0]) }) {
		return false, nil
	}
	parts, err := c.parts(ctx, o, datasets[:1])
	if errors.Is(err, profileids.ErrUnreadable) {
		return true, nil
	}
	return slices.ContainsFunc(parts, func(p part) bool { return len(p.in) > 0 }), err
}

func closely(a, b *metastorev1.Dataset) bool {
	return a.MaxTime == b.MinTime || a.MinTime == b.MaxTime || overlapByHalf(a, b)
}

func overlapByHalf(a, b *metastorev1.Dataset) bool {
	common := min(a.MaxTime, b.MaxTime) - max(a.MinTime, b.MinTime)
	return 2*common >= min(a.MaxTime-a.MinTime, b.MaxTime-b.MinTime)
}

// profileDatasets returns the datasets that have profiles, the largest first.
func profileDatasets(block *metastorev1.BlockMeta) []*metastorev1.Dataset {
	all := slices.DeleteFunc(slices.Clone(block.Datasets), func(d *metastorev1.Dataset) bool { return text(block, d.Name) == "" })
	slices.SortStableFunc(all, func(a, b *metastorev1.Dataset) int { return cmp.Compare(b.Size, a.Size) })
	return all
}

// parts groups the profiles in the given datasets of a block by the set of other blocks that also hold them.
func (c *comparison) parts(ctx context.Context, o *object, datasets []*metastorev1.Dataset) ([]part, error) {
	var mu sync.Mutex
	var all []part
	err := each(ctx, min(c.options.Concurrency, comparedMax), datasets, func(ctx context.Context, dataset *metastorev1.Dataset) error {
		own, err := c.profiles(ctx, o, dataset)
		if err != nil {
			return err
		}
		// Each profile is held by some set of other blocks. sets[of[i]] is that set for profile i. There are few distinct sets,
		// because compaction takes whole segments.
		sets, of := []part{{}}, make([]int, len(own))
		for _, s := range c.cover.beside(o, dataset) {
			if !s.of.intact() {
				continue
			}
			theirs, err := c.profiles(ctx, s.of, s.dataset)
			if unreadable(err) {
				continue // an unreadable block does not count as a holder
			}
			if err != nil {
				return err
			}
			larger := map[int]int{}
			for _, p := range theirs {
				at, found := slices.BinarySearchFunc(own, p, copies.Compare)
				if !found {
					continue
				}
				next, known := larger[of[at]]
				if !known {
					next = len(sets)
					larger[of[at]] = next
					sets = append(sets, part{in: append(slices.Clone(sets[of[at]].in), s.of)})
				}
				of[at] = next
			}
		}
		for _, set := range of {
			sets[set].profiles++
		}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, slices.DeleteFunc(sets, func(p part) bool { return p.profiles == 0 })...)
		return nil
	})
	return all, err
}
