package rebuild

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/rebuild/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// succession finds out which blocks of a shard went into others while the index did not look. Times say which may
// have, and the ids of profiles whether they did: late data lies within the time of other blocks, too.
type succession struct {
	*run
	// The ids of the last datasets that were looked into: many sources share a result.
	idsMu sync.Mutex
	ids   map[*metastorev1.Dataset]func() ([]profileids.ID, error)
}

// succeed fills in what became of the objects, which are given the oldest first.
func (r *run) succeed(ctx context.Context, all []*object) error {
	s := &succession{run: r}
	live := slices.DeleteFunc(slices.Clone(all), func(o *object) bool { return !o.indexed && r.options.Tombstones.cover(o.location) })
	open := slices.DeleteFunc(slices.Clone(live), func(o *object) bool { return !r.asked(o) })
	for len(open) > 0 {
		if err := s.decide(ctx, newCover(live), open); err != nil {
			return err
		}
		unfinished := func(o *object) bool { return o.unfinished }
		live = slices.DeleteFunc(live, unfinished)
		open = slices.DeleteFunc(slices.Clone(live), func(o *object) bool { return !slices.ContainsFunc(o.heirs, unfinished) })
	}
	return nil
}

// decide finds the heirs of some blocks. A job of segments writes a block for each tenant, and may have been cut off
// between two. Then its segments stay, and what it wrote is unfinished.
func (s *succession) decide(ctx context.Context, c cover, open []*object) error {
	var mu sync.Mutex
	halves := map[*object]bool{}
	err := each(ctx, min(s.options.Concurrency, comparedMax), open, func(ctx context.Context, o *object) error {
		holders, whole, err := s.heirs(ctx, c, o)
		if o.heirs = holders; whole {
			return err
		}
		o.heirs = nil
		mu.Lock()
		defer mu.Unlock()
		for _, holder := range slices.DeleteFunc(holders, completed) {
			halves[holder] = true
		}
		return err
	})
	for o := range halves {
		if err == nil {
			o.unfinished, err = s.inSegments(ctx, c, o)
		}
	}
	return err
}

// completed tells whether the job that took a block's segments is known to have written all its results.
func completed(o *object) bool { return o.indexed || o.block.CompactionLevel > 1 }

// heirs returns the blocks that have profiles of one, and whether they have all. A job takes a block as a whole, so
// one dataset of each tenant tells; and one of any tenant, if the job was completed.
func (s *succession) heirs(ctx context.Context, c cover, o *object) (found []*object, whole bool, err error) {
	whole = c.covers(o)
	seen := map[string]bool{}
	for _, dataset := range profileDatasets(o.block) {
		tenant := text(o.block, dataset.Tenant)
		if seen[tenant] || slices.ContainsFunc(found, completed) {
			continue
		}
		holders, err := s.holders(ctx, c, o, dataset)
		if err != nil {
			return nil, false, err
		}
		seen[tenant], found, whole = true, append(found, holders...), whole && len(holders) > 0
	}
	return found, whole, nil
}

// inSegments tells whether the segments that a block was made of are all there.
func (s *succession) inSegments(ctx context.Context, c cover, o *object) (bool, error) {
	parts, err := (&comparison{run: s.run, cover: c}).parts(ctx, o, profileDatasets(o.block))
	if errors.Is(err, profileids.ErrUnreadable) {
		return false, nil
	}
	return err == nil && !slices.ContainsFunc(parts, func(p part) bool {
		return !slices.ContainsFunc(p.in, func(in *object) bool { return in.block.CompactionLevel == 0 })
	}), err
}

// holders returns the blocks of higher levels that have most profiles of a dataset: compaction drops those that
// are equal. Where ids cannot be read times decide, unless the index had both blocks beside each other.
func (s *succession) holders(ctx context.Context, c cover, o *object, dataset *metastorev1.Dataset) (found []*object, err error) {
	own := sync.OnceValues(func() ([]profileids.ID, error) { return s.profiles(ctx, o, dataset) })
	for over := range c.over(o, dataset) {
		var theirs []profileids.ID
		mine, err := own()
		if err == nil {
			theirs, err = s.remembered(ctx, over)
		}
		holds := false
		switch {
		case errors.Is(err, profileids.ErrUnreadable), errors.Is(err, objects.ErrNotFound):
			holds = !o.indexed || !over.of.indexed || over.of.entry.Modified.After(s.options.Restored.At)
		case err != nil:
			return nil, err
		default:
			common := 0
			for _, id := range mine {
				if _, is := slices.BinarySearchFunc(theirs, id, compareIDs); is {
					common++
				}
			}
			holds = 2*common > len(mine)
		}
		if holds {
			found = append(found, over.of)
		}
	}
	return found, nil
}

func (s *succession) remembered(ctx context.Context, of span) ([]profileids.ID, error) {
	s.idsMu.Lock()
	read := s.ids[of.dataset]
	if read == nil {
		if s.ids == nil || len(s.ids) >= comparedMax {
			s.ids = map[*metastorev1.Dataset]func() ([]profileids.ID, error){}
		}
		read = sync.OnceValues(func() ([]profileids.ID, error) { return s.profiles(ctx, of.of, of.dataset) })
		s.ids[of.dataset] = read
	}
	s.idsMu.Unlock()
	return read()
}
