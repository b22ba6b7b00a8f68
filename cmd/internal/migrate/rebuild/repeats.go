package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// compare finds blocks whose profiles are also in other blocks. It reads the profiles, because time ranges cannot show this: the
// results of two jobs that share some segments overlap in time, but so do the results of consecutive jobs.
//
// It reads them only where the time ranges make a duplicate possible (see the method suspected). The function choose then
// decides which duplicates are dropped.
func (r *run) compare(ctx context.Context, all []*object, found []*judged) error {
	c := &comparison{run: r, gone: map[*object]bool{}}
	var indexed, lacking []*judged
	missing := map[*object]bool{}
	for _, j := range found {
		switch {
		case j.verdict == Missing:
			lacking = append(lacking, j)
		case j.indexed && r.checks && !r.young(j.object):
			indexed = append(indexed, j)
		}
		missing[j.object] = j.verdict == Missing
	}
	// First compare the indexed blocks with each other. Then compare the missing blocks with all blocks that stay.
	c.cover = newCover(slices.DeleteFunc(slices.Clone(all), func(o *object) bool { return !o.indexed }))
	if err := c.judge(ctx, indexed); err != nil {
		return err
	}
	c.cover = newCover(slices.DeleteFunc(slices.Clone(all), func(o *object) bool { return !missing[o] && (!o.counts() || o.unfinished) }))
	return c.judge(ctx, lacking)
}

// comparedMax limits the datasets that are compared concurrently, because the digests of a large dataset take about 100 MB.
const comparedMax = 8

// comparison holds the state of the search for duplicates in one shard.
type comparison struct {
	*run
	cover cover
	// gone marks the blocks that are duplicates, or that the rebuild does not add. They no longer count as holding any profile.
	gone map[*object]bool
}

func (c *comparison) judge(ctx context.Context, candidates []*judged) error {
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
		if !j.indexed {
			j.verdict = Gone
		}
	}
	slices.SortFunc(suspects, func(a, b *suspect) int {
		return cmp.Or(cmp.Compare(b.block.CompactionLevel, a.block.CompactionLevel), cmp.Compare(b.entry.Size, a.entry.Size), b.location.ID.Compare(a.location.ID))
	})
	for _, s := range suspects {
		if s.indexed && s.madeOfOthers() {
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
		if c.within(s.object) {
			s.doubt = "another block of the same level covers the same time range; this block's profiles cannot be compared"
			if !s.indexed {
				s.verdict, c.gone[s.object] = Repeated, true
			}
		}
		return nil
	}
	made := s.indexed && s.madeOfOthers()
	profiles, elsewhere, in := s.share(c.gone)
	if !s.indexed && s.block.CompactionLevel > 0 && elsewhere < profiles && s.lacksOnlyServices(in) {
		s.verdict, c.gone[s.object] = Repeated, true
		s.doubt = fmt.Sprintf("its profiles are in %s, except for whole services, which are taken for deleted", names(in))
		return nil
	}
	if !made && 2*elsewhere <= profiles {
		return nil
	}
	repeat := repeatOf(s.object, in)
	if s.indexed {
		// Check that all these blocks are still indexed. Compaction continued during the scan, so the scan may have seen both a
		// compaction result and the sources that it replaced.
		if holds, err := repeat.holds(ctx, c.index); err != nil || !holds {
			delete(c.gone, s.object)
			return err
		}
	}
	switch {
	case elsewhere < profiles:
		s.verdict, s.detail = Overlapping, fmt.Sprintf("%d of its %d profiles are in %s, and the rest are in no other block", elsewhere, profiles, names(in))
		if !s.indexed {
			s.detail += "; to add this block anyway, use -doubtful"
			c.gone[s.object] = true
		}
	case !s.indexed:
		s.verdict, s.detail = Repeated, fmt.Sprintf("its %d profiles are in %s", profiles, names(in))
	case made:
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
// no such neighbours. After a restore, any overlap in time counts as close, because only few blocks are missing and need comparing.
//
// Only the block's largest dataset is tested. If it has a close neighbour, its profiles are read, and decide whether the whole block
// is compared. That dataset's service may have been deleted from the other blocks. So an unindexed compaction result gets a second
// test, of its largest dataset that has a close neighbour in a result without that service.
func (c *comparison) suspected(ctx context.Context, o *object) (bool, error) {
	datasets := profileDatasets(o.block)
	if len(datasets) == 0 {
		return false, nil
	}
	var tested []*metastorev1.Dataset
	for i, d := range datasets {
		near := slices.ContainsFunc(c.beside(o, d), func(s span) bool {
			return (c.options.Restored != nil || closely(s, d)) && (i == 0 || s.level > 0 && !s.of.has(datasetOf(o.block, datasets[0])))
		})
		if near {
			tested = append(tested, d)
		}
		if near && i > 0 || o.indexed || o.block.CompactionLevel == 0 {
			break
		}
	}
	if len(tested) == 0 {
		return false, nil
	}
	parts, err := c.parts(ctx, o, tested)
	if errors.Is(err, profileids.ErrUnreadable) {
		return true, nil
	}
	return slices.ContainsFunc(parts, func(p part) bool { return len(p.in) > 0 }), err
}

func closely(s span, d *metastorev1.Dataset) bool {
	common := min(s.to, d.MaxTime) - max(s.from, d.MinTime)
	return s.to == d.MinTime || s.from == d.MaxTime || 2*common >= min(s.to-s.from, d.MaxTime-d.MinTime)
}

// profileDatasets returns the datasets that have profiles, the largest first.
func profileDatasets(block *metastorev1.BlockMeta) []*metastorev1.Dataset {
	all := slices.DeleteFunc(slices.Clone(block.Datasets), func(d *metastorev1.Dataset) bool { return text(block, d.Name) == "" })
	slices.SortStableFunc(all, func(a, b *metastorev1.Dataset) int { return cmp.Compare(b.Size, a.Size) })
	return all
}

// beside returns the datasets of other blocks that have the same tenant and name, and overlap this dataset in time. It never
// pairs two segments, because segments share only what a client has sent twice, and compaction drops that.
func (c *comparison) beside(o *object, dataset *metastorev1.Dataset) []span {
	spans := c.cover.spans[datasetOf(o.block, dataset)]
	made, margin := o.location.ID.Time(), uint64(coverMargin/time.Millisecond)
	first := sort.Search(len(spans), func(i int) bool { return spans[i].made+margin >= made })
	var found []span
	for _, s := range spans[first:] {
		if s.made > made+margin {
			break
		}
		if s.of != o && !c.gone[s.of] && s.level+o.block.CompactionLevel > 0 && s.from <= dataset.MaxTime && s.to >= dataset.MinTime {
			found = append(found, s)
		}
	}
	return found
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
		for _, s := range c.beside(o, dataset) {
			if o.indexed && !s.of.intact() {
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
				at, found := slices.BinarySearchFunc(own, p, compareProfiles)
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
			sets[set].service = datasetOf(o.block, dataset)
			sets[set].profiles++
		}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, slices.DeleteFunc(sets, func(p part) bool { return p.profiles == 0 })...)
		return nil
	})
	return all, err
}

// within is the fallback for a block whose profiles cannot be read. It reports whether each of the block's datasets lies
// within the time range of another block that has the same level and is not newer.
func (c *comparison) within(o *object) bool {
	for _, dataset := range o.block.Datasets {
		if !slices.ContainsFunc(c.beside(o, dataset), func(s span) bool {
			return s.level == o.block.CompactionLevel && s.made <= o.location.ID.Time() && s.from <= dataset.MinTime && s.to >= dataset.MaxTime
		}) {
			return false
		}
	}
	return true
}
