package rebuild

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
	"github.com/skerrydb/skerry/internal/once"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// succession finds the blocks of a shard that were compacted into others. Time ranges only select candidates,
// because a block with late data also lies within the time range of other blocks. The profiles then prove that a block was
// compacted.
type succession struct {
	*run
	// live holds the blocks that are still under consideration, oldest first.
	live []*object
	// parts caches, for each compaction result, which other blocks hold its profiles.
	parts map[*object][]part
	// discarded maps each compaction result that was marked as unfinished to its source blocks.
	discarded map[*object][]*object
	// shared caches the results of the method common, because settle examines a source again for each of its results.
	shared sync.Map
	// unproven holds the results that could not be compared with a block that may be their source.
	unproven sync.Map
	// everything returns a cover of all the shard's blocks, including those that have a tombstone.
	everything func() cover
	// recent caches the profiles of recently read datasets, because many sources share one result.
	recentMu    sync.Mutex
	recent      map[*metastorev1.Dataset]func() (profiles, error)
	recentBytes int
}

// The cache of profiles is emptied when it reaches recentBytesMax. recentEntryBytes is the overhead of each cached dataset.
const recentBytesMax, recentEntryBytes = 256 << 20, 4 << 10

// newSuccession returns a succession of the given objects, without those that a tombstone is about to delete.
func (r *run) newSuccession(all []*object) *succession {
	live := filter(all, func(o *object) bool { return o.counts() || !r.options.Tombstones.cover(o.location) })
	everything := sync.OnceValue(func() cover {
		return newCover(filter(all, func(o *object) bool { return o.block != nil }))
	})
	return &succession{run: r, live: live, parts: map[*object][]part{}, discarded: map[*object][]*object{}, everything: everything}
}

// leaveOutPending marks the unindexed results whose oldest source is still indexed, and takes them out of s.live.
func (s *succession) leaveOutPending(ctx context.Context) error {
	indexed := newCover(filter(s.live, func(o *object) bool { return o.indexed }))
	err := each(ctx, min(s.options.Concurrency, comparedMax), s.live, func(ctx context.Context, o *object) error {
		if o.indexed {
			return nil
		}
		for source, dataset := range indexed.sourcesOf(o) {
			m, err := s.common(ctx, source.dataset, func() (profiles, error) { return s.remembered(ctx, source) }, span{of: o, dataset: dataset})
			switch {
			case unreadable(err):
				o.pending, o.doubt = true, byTimes
			case err != nil:
				return err
			case m.lacking == 0 && m.same > m.other:
				o.pending, o.doubt = true, ""
				return nil
			}
		}
		return nil
	})
	s.live = slices.DeleteFunc(s.live, func(o *object) bool { return o.pending })
	return err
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
		if !decided.unfinished {
			open = s.reconsider(open)
			continue
		}
		s.discarded[decided] = open
		s.live = slices.DeleteFunc(s.live, func(o *object) bool { return o.unfinished })
	}
}

// reconsider takes the source blocks of a job that has turned out to be complete. Other results of these sources were discarded on
// the assumption that the sources would stay in the index, which is now wrong. So reconsider revives those results (invariant
// discarded-results-keep-a-copy), and returns the blocks to examine again.
func (s *succession) reconsider(sources []*object) []*object {
	again := slices.Clone(sources)
	for result, its := range s.discarded {
		if slices.ContainsFunc(its, func(o *object) bool { return slices.Contains(sources, o) }) {
			delete(s.discarded, result)
			result.unfinished = false
			s.live, again = append(s.live, result), append(again, its...)
			if len(result.holders) > 0 { // The result's own holders may have been discarded meanwhile.
				again = append(again, result)
			}
		}
	}
	slices.SortStableFunc(s.live, func(a, b *object) int { return a.location.ID.Compare(b.location.ID) })
	return filter(s.live, func(o *object) bool { return slices.Contains(again, o) })
}

// without removes from s.live the blocks that the given function selects. It returns those of the remaining blocks whose holders
// (the higher-level blocks with their profiles) include a removed block.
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
	staying := map[*object]int{} // 1 for each result that has a source which stays in the index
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
	// Prefer to discard a result with a source that stays, because its job has not written the results of all tenants. Then prefer the oldest object.
	failed := slices.MinFunc(spare, func(a, b *object) int {
		return cmp.Or(staying[b]-staying[a], a.entry.Modified.Compare(b.entry.Modified), cmp.Compare(b.entry.Size, a.entry.Size),
			cmp.Compare(a.entry.Name, b.entry.Name))
	})
	for _, p := range s.parts[failed] {
		for _, in := range p.in {
			in.keeps = append(in.keeps, p.service)
		}
	}
	failed.unfinished = true
	return failed, nil
}

// seesAllSources reports whether the run has listed and read every source of a result that is still in the bucket. Only then does a
// profile that is in no other block prove that a source was deleted, and so that the result's job has completed.
func (s *succession) seesAllSources(o *object) bool {
	_, doubted := s.unproven.Load(o)
	return !doubted && s.asked(o) && s.counted().Verdicts[Damaged] == 0
}

// hasOnlyCopy reports whether a result has a profile that is in no other block that may stay in the index. A segment may not stay if
// a completed job has compacted it, even if the known result is of another tenant.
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
		own := once.Values(func() (profiles, error) { return s.profiles(ctx, o, dataset) })
		for _, other := range (&comparison{cover: c}).beside(o, dataset) {
			m, err := s.common(ctx, dataset, own, other)
			if err != nil && !unreadable(err) {
				return err
			}
			if m.same > 0 {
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

// byTimes is the text of object.doubt for a verdict that follows from time ranges alone.
const byTimes = "judged by time ranges alone, because the profiles of this or another block cannot be read"

// byDeletedService is the text of object.doubt for a block whose compaction result lacks one of its services.
const byDeletedService = "the block was compacted, but the result lacks one of its services, which is taken for deleted"

// trace finds the higher-level blocks that hold a block's profiles, and determines whether they do so for all its tenants. If a
// completed job has compacted a segment but has no result for one of its tenants, that tenant is assumed to be deleted.
func (s *succession) trace(ctx context.Context, c cover, o *object) (err error) {
	o.holders, o.succeeded, o.reduced, o.doubt = nil, false, false, ""
	byTenant := map[string][]*metastorev1.Dataset{}
	for _, dataset := range profileDatasets(o.block) {
		tenant := text(o.block, dataset.Tenant)
		byTenant[tenant] = append(byTenant[tenant], dataset)
	}
	var doubt string
	var lacking []string
	var compacted []*metastorev1.Dataset
	whole := true
	for _, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		h, err := s.holders(ctx, c, o, byTenant[tenant])
		if err != nil {
			return err
		}
		reduced, err := s.holdersWithoutServices(ctx, c, o, byTenant[tenant])
		if err != nil {
			return err
		}
		// A plain rebuild removes no blocks. So it trusts a result that lacks a service only if the result has expired or its job has completed.
		trusted := func(result *object) bool { return s.options.Restored != nil || result.expired || completed(result) }
		whole = whole && (len(h.proven)+len(h.guessed) > 0 || slices.ContainsFunc(reduced, trusted))
		if len(reduced) > 0 {
			h.proven, o.reduced, doubt = append(h.proven, reduced...), true, byDeletedService
		}
		o.holders = slices.Concat(o.holders, h.proven, h.guessed)
		switch {
		case o.block.CompactionLevel == 0 && slices.ContainsFunc(h.proven, completed):
			compacted = append(compacted, byTenant[tenant]...)
		case len(h.proven) > 0:
		case len(h.guessed) > 0:
			doubt = byTimes
		case !h.displaced:
			lacking = append(lacking, tenant)
		}
	}
	o.succeeded = len(o.holders) > 0
	if !whole {
		o.succeeded, err = s.sentOnce(ctx, o, compacted, func(*object) bool { return true })
	}
	if len(lacking) > 0 {
		doubt = "the segment was compacted, but no result has its profiles of " + strings.Join(lacking, ", ") + "; they are taken for deleted or expired"
	}
	if o.succeeded {
		o.doubt = doubt
	}
	return err
}

// sentOnce reports whether at least one of the given datasets shares no profile with another block of the same level that the function
// rival selects. If not, a client may have sent the profiles twice, and a result that has them may have been made from that other block.
func (s *succession) sentOnce(ctx context.Context, o *object, datasets []*metastorev1.Dataset, rival func(*object) bool) (bool, error) {
	for _, dataset := range datasets {
		own, shared := once.Values(func() (profiles, error) { return s.profiles(ctx, o, dataset) }), false
		for _, other := range s.everything().spans[datasetOf(o.block, dataset)] {
			if shared || other.of == o || other.from > dataset.MaxTime || other.to < dataset.MinTime ||
				other.level != o.block.CompactionLevel || !rival(other.of) {
				continue
			}
			m, err := s.common(ctx, dataset, own, other)
			if err != nil && !unreadable(err) {
				return false, err
			}
			shared = m.same > 0
		}
		if !shared {
			return true, nil
		}
	}
	return false, nil
}

// holding lists the higher-level blocks that contain one tenant's data of a block: proven by their profiles, or guessed from time ranges.
type holding struct {
	proven, guessed []*object
	// displaced is set if a higher-level block has mostly different profiles for the same series and times. Compaction may have kept those instead.
	displaced bool
}

// holders returns the higher-level blocks that may have been compacted from one tenant's datasets of a block. Compaction keeps one profile
// for each series and time (a slot). So such a block has a profile in every slot of those datasets, and in most slots the same profile.
//
// If the profiles cannot be read, holders guesses by time ranges. It then leaves out a higher-level block that was in the backup's
// index together with the given block.
func (s *succession) holders(ctx context.Context, c cover, o *object, datasets []*metastorev1.Dataset) (h holding, err error) {
	var candidates []*object
	for over := range c.over(o, datasets[0]) {
		// Skip an expired block if o is a compaction result that is still indexed: the tenant's group then never replaced o with that block.
		if !(over.of.expired && o.indexed && o.block.CompactionLevel > 0) {
			candidates = append(candidates, over.of)
		}
	}
	lead, unread := map[*object]int{}, map[*object]bool{} // lead counts a block's slots with the same profile, minus those with another.
	for _, dataset := range datasets {
		own := once.Values(func() (profiles, error) { return s.profiles(ctx, o, dataset) })
		var left []*object
		for over := range c.over(o, dataset) {
			if !slices.Contains(candidates, over.of) {
				continue
			}
			m, err := s.common(ctx, dataset, own, over)
			if err != nil && !unreadable(err) {
				return h, err
			}
			if m.lacking == 0 {
				left = append(left, over.of)
				lead[over.of] += m.same - m.other
				unread[over.of] = unread[over.of] || err != nil
			}
		}
		candidates = left
	}
	for _, holder := range candidates {
		switch {
		case unread[holder]:
			s.unproven.Store(holder, true)
			if !o.indexed || !holder.indexed || holder.entry.Modified.After(s.options.Restored.At) {
				h.guessed = append(h.guessed, holder)
			}
		case lead[holder] > 0:
			h.proven = append(h.proven, holder)
		default:
			h.displaced = true
		}
	}
	return h, nil
}

// holdersWithoutServices is like holders, but finds the results that lack some of the block's services entirely. Compaction makes
// such results after a service was deleted, and a restored or new cluster may never learn of that deletion.
//
// For a segment or an indexed block, a result does not count if it may have been made from another block of the same level. That is
// one that shares a profile with the given block and lacks the same services, as after a client's retry.
func (s *succession) holdersWithoutServices(ctx context.Context, c cover, o *object, datasets []*metastorev1.Dataset) (found []*object, err error) {
	in := func(other *object) []*metastorev1.Dataset { // the datasets whose services the other block has
		return slices.DeleteFunc(slices.Clone(datasets), func(d *metastorev1.Dataset) bool { return !other.has(datasetOf(o.block, d)) })
	}
	seen := map[*object]bool{}
	for _, first := range datasets {
		for over := range c.over(o, first) {
			if seen[over.of] {
				continue
			}
			seen[over.of] = true
			kept := in(over.of)
			if len(kept) == len(datasets) || s.besideItsSource(over.of) {
				continue
			}
			h, err := s.holders(ctx, c, o, kept)
			if err != nil {
				return nil, err
			}
			if !slices.Contains(h.proven, over.of) {
				continue
			}
			alone, err := s.sentOnce(ctx, o, kept, func(other *object) bool {
				return !slices.ContainsFunc(in(other), func(d *metastorev1.Dataset) bool { return !slices.Contains(kept, d) })
			})
			if err != nil {
				return nil, err
			}
			// An unindexed result skips that test, because results share profiles whenever segments were compacted twice. Also, leaving it out
			// can be undone, but adding it cannot.
			if alone || !o.indexed && o.block.CompactionLevel > 0 {
				found = append(found, over.of)
			}
		}
	}
	return found, nil
}

// besideItsSource reports whether the index lists both a result and its oldest source, and is not catching up after a restore. The
// result has then not replaced any blocks, so a service that it lacks is no sign of a deletion.
func (s *succession) besideItsSource(result *object) bool {
	for source := range s.everything().sourcesOf(result) {
		if s.options.Restored == nil && result.indexed && source.of.indexed {
			return true
		}
	}
	return false
}

func unreadable(err error) bool {
	return errors.Is(err, profileids.ErrUnreadable) || errors.Is(err, objects.ErrNotFound)
}

// common compares the profiles of two datasets, and caches the outcome. The function own loads those of the first. After an error all counts are zero.
func (s *succession) common(ctx context.Context, dataset *metastorev1.Dataset, own func() (profiles, error), other span) (m match, err error) {
	type outcome struct {
		match
		err error
	}
	pair := [2]*metastorev1.Dataset{dataset, other.dataset}
	if cached, found := s.shared.Load(pair); found {
		known := cached.(outcome)
		return known.match, known.err
	}
	defer func() { s.shared.Store(pair, outcome{m, err}) }()
	mine, err := own()
	if err != nil {
		return match{}, err
	}
	theirs, err := s.remembered(ctx, other)
	if err != nil {
		return match{}, err
	}
	return mine.match(theirs), nil
}

func (s *succession) remembered(ctx context.Context, of span) (profiles, error) {
	s.recentMu.Lock()
	read := s.recent[of.dataset]
	if read == nil {
		if s.recent == nil || s.recentBytes >= recentBytesMax {
			s.recent, s.recentBytes = map[*metastorev1.Dataset]func() (profiles, error){}, 0
		}
		read = once.Values(func() (profiles, error) {
			all, err := s.profiles(ctx, of.of, of.dataset)
			s.recentMu.Lock()
			defer s.recentMu.Unlock()
			s.recentBytes += recentEntryBytes + 16*cap(all)
			return all, err
		})
		s.recent[of.dataset] = read
	}
	s.recentMu.Unlock()
	return read()
}
