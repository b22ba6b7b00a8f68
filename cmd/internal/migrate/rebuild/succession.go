package rebuild

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
	"github.com/skerrydb/skerry/internal/once"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// succession finds the blocks of a shard that were compacted into others. Time ranges only select candidates,
// because a block with late data also lies within the time range of other blocks. Profile ids then prove that a block was
// compacted.
type succession struct {
	*run
	// live holds the blocks that are still under consideration, oldest first.
	live []*object
	// parts caches which other blocks hold the profiles of a result.
	parts map[*object][]part
	// shared caches the results of the method common, because settle examines a source again for each of its results.
	shared sync.Map
	// unproven holds the results that could not be compared with a block that may be their source.
	unproven sync.Map
	// ids caches the profile ids of recently read datasets, because many sources share one result.
	idsMu sync.Mutex
	ids   map[*metastorev1.Dataset]func() ([]profileids.ID, error)
}

// newSuccession leaves out the objects that a tombstone names, because they are about to be deleted.
func (r *run) newSuccession(all []*object) *succession {
	live := filter(all, func(o *object) bool { return o.counts() || !r.options.Tombstones.cover(o.location) })
	return &succession{run: r, live: live, parts: map[*object][]part{}}
}

// settle determines which of the given blocks were compacted into others. The blocks that were not compacted stay in the index, and
// must not share profiles with each other. If one of them is a compaction result whose profiles are all in other blocks that stay,
// it comes from a failed or interrupted job. settle discards such a result, and examines that result's sources again.
func (s *succession) settle(ctx context.Context, open []*object) error {
	for {
		c := newCover(s.live)
		if err := each(ctx, min(s.options.Concurrency, comparedMax), open, func(ctx context.Context, o *object) error { return s.trace(ctx, c, o) }); err != nil {
			return err
		}
		decided, err := s.decide(ctx, c)
		if decided == nil || err != nil {
			return err
		}
		open = filter(s.live, func(o *object) bool { return slices.Contains(o.holders, decided) })
		s.live = slices.DeleteFunc(s.live, func(o *object) bool { return o.unfinished })
	}
}

// The method without removes from s.live the blocks that the given function selects. It returns those of the remaining blocks whose
// holders (the higher-level blocks with their profiles) include a removed block.
func (s *succession) without(out func(*object) bool) []*object {
	s.live = slices.DeleteFunc(s.live, out)
	return filter(s.live, func(o *object) bool { return slices.ContainsFunc(o.holders, out) })
}

func filter(all []*object, are func(*object) bool) []*object {
	return slices.DeleteFunc(slices.Clone(all), func(o *object) bool { return !are(o) })
}

// decide marks one compaction result as needed or as unfinished, and returns it. It returns nil if nothing is left to decide.
//
// Needed results come first. Such a result proves that its job has completed, so the job's other results must not be discarded.
func (s *succession) decide(ctx context.Context, c cover) (*object, error) {
	var holders []*object
	staying := map[*object]int{} // for each result, 1 if a source stays beside it
	for _, o := range s.live {
		for _, holder := range o.holders {
			if leftBehind(o, holder) {
				holder.unfinished = true
				return holder, nil
			}
			if holders = append(holders, holder); !o.succeeded {
				staying[holder] = 1
			}
		}
	}
	results, err := s.rivals(ctx, holders)
	if err != nil {
		return nil, err
	}
	var spare []*object
	for _, o := range results {
		switch needed, err := s.hasOnlyCopy(ctx, c, o); {
		case unreadable(err):
		case err != nil:
			return nil, err
		case !needed:
			spare = append(spare, o)
		case !o.needed && s.seesAllSources(o):
			o.needed = true
			return o, nil
		}
	}
	if len(spare) == 0 {
		return nil, nil
	}
	// A result whose job has not written those of all tenants goes first, and otherwise the one that was written first.
	failed := slices.MinFunc(spare, func(a, b *object) int {
		return cmp.Or(staying[b]-staying[a], a.entry.Modified.Compare(b.entry.Modified), cmp.Compare(b.entry.Size, a.entry.Size),
			cmp.Compare(a.entry.Name, b.entry.Name))
	})
	failed.unfinished = true
	return failed, nil
}

// seesAllSources reports whether every source of a result that is still in the bucket was listed and could be read. Only then does a
// profile without another copy show that a source was deleted.
func (s *succession) seesAllSources(o *object) bool {
	_, doubted := s.unproven.Load(o)
	return !doubted && s.asked(o) && s.counted().Verdicts[Damaged] == 0
}

// hasOnlyCopy reports whether a result has a profile that no other block can keep. A segment cannot if a completed job has compacted it,
// even for another tenant.
func (s *succession) hasOnlyCopy(ctx context.Context, c cover, o *object) (bool, error) {
	if s.parts[o] == nil {
		parts, err := (&comparison{run: s.run, cover: c}).parts(ctx, o, profileDatasets(o.block))
		if err != nil {
			return false, err
		}
		s.parts[o] = parts
	}
	mayStay := func(in *object) bool {
		return !in.unfinished && !in.leftOut() && (in.block.CompactionLevel > 0 || !slices.ContainsFunc(in.holders, completed))
	}
	return slices.ContainsFunc(s.parts[o], func(p part) bool { return !slices.ContainsFunc(p.in, mayStay) }), nil
}

// leftBehind reports whether a compaction result comes from a failed job. It looks at the higher-level blocks that hold most of the
// result's profiles. If they had been made from this result, one of them would also hold the given source's profiles. If none does, they
// were made from another result, and this one was never used.
func leftBehind(source, result *object) bool {
	return result.succeeded && !result.indexed && !slices.ContainsFunc(result.holders, func(next *object) bool {
		return slices.Contains(source.holders, next) || source.location.ID.Timestamp().Sub(next.location.ID.Timestamp()) > coverMargin
	})
}

// rivals returns the compaction results that the rebuild would add, although they share profiles with another block that stays. The
// search starts from the given blocks. Whenever it finds such a result, it also examines every block that shares profiles with that
// result.
func (s *succession) rivals(ctx context.Context, open []*object) (found []*object, err error) {
	last, seen := newCover(filter(s.live, func(o *object) bool { return !o.succeeded })), map[*object]bool{}
	for ; len(open) > 0; open = open[1:] {
		o := open[0]
		if seen[o] || o.indexed || o.succeeded || o.block.CompactionLevel == 0 {
			continue
		}
		others, err := s.sharers(ctx, last, o)
		if err != nil {
			return nil, err
		}
		seen[o] = true
		if len(others) > 0 {
			found, open = append(found, o), append(open, others...)
		}
	}
	return found, nil
}

// sharers returns the other blocks in the given cover that share a profile with the given block.
func (s *succession) sharers(ctx context.Context, c cover, o *object) (found []*object, err error) {
	var mu sync.Mutex
	err = each(ctx, min(s.options.Concurrency, comparedMax), profileDatasets(o.block), func(ctx context.Context, dataset *metastorev1.Dataset) error {
		own := once.Values(func() ([]profileids.ID, error) { return s.profiles(ctx, o, dataset) })
		for _, other := range (&comparison{cover: c}).beside(o, dataset) {
			common, _, err := s.common(ctx, dataset, own, other)
			if err != nil && !unreadable(err) {
				return err
			}
			if common > 0 {
				mu.Lock()
				found = append(found, other.of)
				mu.Unlock()
			}
		}
		return nil
	})
	return found, err
}

// completed reports whether the job that compacted a block's segments is known to have written all its results.
func completed(o *object) bool { return o.indexed || o.needed || o.block.CompactionLevel > 1 }

// trace finds the higher-level blocks that hold a block's profiles, and determines whether they hold all of its profiles. A job
// compacts whole blocks, so checking one dataset per tenant is enough. For a segment whose compaction job completed, checking one
// tenant is enough: if a completed job left no result for another tenant, that tenant has been deleted.
func (s *succession) trace(ctx context.Context, c cover, o *object) error {
	o.holders, o.succeeded = nil, false
	whole, seen := c.covers(o), map[string]bool{}
	for _, dataset := range profileDatasets(o.block) {
		tenant := text(o.block, dataset.Tenant)
		if seen[tenant] {
			continue
		}
		holders, proven, err := s.holders(ctx, c, o, dataset)
		if err != nil {
			return err
		}
		seen[tenant], o.holders, whole = true, append(o.holders, holders...), whole && len(holders) > 0
		if proven && o.block.CompactionLevel == 0 && slices.ContainsFunc(holders, completed) {
			whole = true
			break
		}
	}
	o.succeeded = whole && len(o.holders) > 0
	return nil
}

// holders returns the higher-level blocks that have most of a dataset's profiles. It does not require all of the profiles, because
// compaction drops identical ones.
//
// If the profile ids cannot be read, holders goes by time ranges alone, and returns proven == false. In that case it leaves out a
// higher-level block that was in the backup's index together with the dataset's own block.
func (s *succession) holders(ctx context.Context, c cover, o *object, dataset *metastorev1.Dataset) (found []*object, proven bool, err error) {
	own := once.Values(func() ([]profileids.ID, error) { return s.profiles(ctx, o, dataset) })
	proven = true
	for over := range c.over(o, dataset) {
		if over.of.expired && o.indexed && o.block.CompactionLevel > 0 {
			continue // The tenant's group has both this block and the tombstone, so it never accepted that result.
		}
		common, of, err := s.common(ctx, dataset, own, over)
		holds := 2*common > of
		if unreadable(err) {
			s.unproven.Store(over.of, true)
			holds, proven = !o.indexed || !over.of.indexed || over.of.entry.Modified.After(s.options.Restored.At), false
		} else if err != nil {
			return nil, false, err
		}
		if holds {
			found = append(found, over.of)
		}
	}
	return found, proven, nil
}

func unreadable(err error) bool {
	return errors.Is(err, profileids.ErrUnreadable) || errors.Is(err, objects.ErrNotFound)
}

// common returns how many of one dataset's profiles are also in another dataset, and the total number of profiles in the first
// dataset. The parameter "own" is a function that loads the profile ids of the first dataset.
func (s *succession) common(ctx context.Context, dataset *metastorev1.Dataset, own func() ([]profileids.ID, error), other span) (common, of int, err error) {
	type outcome struct {
		common, of int
		err        error
	}
	pair := [2]*metastorev1.Dataset{dataset, other.dataset}
	if cached, found := s.shared.Load(pair); found {
		known := cached.(outcome)
		return known.common, known.of, known.err
	}
	defer func() { s.shared.Store(pair, outcome{common, of, err}) }()
	mine, err := own()
	if err != nil {
		return 0, 0, err
	}
	theirs, err := s.remembered(ctx, other)
	for _, id := range mine {
		if _, is := slices.BinarySearchFunc(theirs, id, compareIDs); is {
			common++
		}
	}
	return common, len(mine), err
}

func (s *succession) remembered(ctx context.Context, of span) ([]profileids.ID, error) {
	s.idsMu.Lock()
	read := s.ids[of.dataset]
	if read == nil {
		if s.ids == nil || len(s.ids) >= comparedMax {
			s.ids = map[*metastorev1.Dataset]func() ([]profileids.ID, error){}
		}
		read = once.Values(func() ([]profileids.ID, error) { return s.profiles(ctx, of.of, of.dataset) })
		s.ids[of.dataset] = read
	}
	s.idsMu.Unlock()
	return read()
}
