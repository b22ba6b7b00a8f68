// Package copies decides whether a block's profiles are in other blocks. The rebuild and the mirror both use its rule:
//
//   - A profile is in another block if that has one with the same id, series, time and total value. Unless the id is
//     random, the contents must be equal too.
//   - If the other block has only the same series and time, workers may have dropped the profile in its favour. That
//     counts only if the other block is known to be compacted from this one.
//   - If the contents are equal too, the client has probably repeated its push, and got a new id. That also counts if
//     the workers are known to drop such repeats. Otherwise an operator must decide, and so if the totals are equal but
//     the contents cannot be read.
//
// So the rule loses no profile, whether workers keep those with the same series and time, as Pyroscope 2.5 does, or
// drop them, as earlier releases do.
//
// Contents are costly. So callers first read without them, and read again only the datasets that are Unsettled.
//
// A segment that the index was never told of is no job's source. For such segments, Search finds the retried pushes.
package copies

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Likeness says how much two profiles of one tenant and service have in common.
type Likeness int

const (
	Different Likeness = iota
	// SameTime means the same series and time, but another total value or other contents.
	SameTime
	// SameTotal means the same series, time and total value, and unknown contents. It proves nothing: instances without
	// a label of their own share a series, may all send at multiples of ten seconds, and have equal totals when busy.
	SameTotal
	// SameContent means equal contents under different ids.
	SameContent
	// Same means the same random id, or the same id and equal contents.
	Same
)

// Evidence is what is known about a block and a compaction result, besides one of their profiles.
type Evidence struct {
	// Source is set if the result was compacted from the block.
	Source bool
	// WorkersDrop is set if any result lacks a profile of its sources, and has one with the same series and time.
	WorkersDrop bool
}

// Answer says whether a profile is in another block.
type Answer int

const (
	No Answer = iota
	Unknown
	Yes
)

// Judge applies the package's rule to a profile, given the most similar one of another block.
func Judge(likeness Likeness, e Evidence) Answer {
	switch {
	case likeness == Same, likeness != Different && e.Source, likeness == SameContent && e.WorkersDrop:
		return Yes
	case likeness >= SameTotal:
		return Unknown
	}
	return No
}

// Profile is the digest of one profile.
type Profile struct {
	// slot is the hash of the series and the time.
	slot uint64
	// total and id are hashes. That of an id which is not random covers the contents. Equal rows of one dataset get
	// consecutive values of id, so that one row cannot count as the copy of several.
	total, id uint32
	// content is zero if the contents are unknown.
	content  uint32
	randomID bool
}

// seed is random, so that no client can choose profiles whose digests collide.
var seed = maphash.MakeSeed()

func digest(row profileids.Row) Profile {
	p := Profile{
		slot:    maphash.Comparable(seed, [2]uint64{row.Series, row.TimeNanos}),
		total:   uint32(maphash.Comparable(seed, row.Total)),
		content: uint32(row.Content), randomID: row.ID.Random(),
	}
	if p.randomID {
		row.Content = 0
	}
	p.id = uint32(maphash.Comparable(seed, row)) >> 1 // The shift leaves room to count equal rows.
	return p
}

// Compare orders profiles, so that those which are the Same are neighbours.
func Compare(a, b Profile) int {
	return cmp.Or(cmp.Compare(a.slot, b.slot), cmp.Compare(a.total, b.total), cmp.Compare(a.id, b.id))
}

// Likeness compares two profiles.
func (p Profile) Likeness(other Profile) Likeness {
	switch {
	case p.slot != other.slot:
		return Different
	case p.total != other.total:
		return SameTime
	case p.id == other.id && (p.randomID || p.content != 0):
		return Same
	case p.content == 0 || other.content == 0:
		return SameTotal
	case p.content == other.content:
		return SameContent
	}
	return SameTime
}

// Held is a profile, with the dataset that has it.
type Held[D comparable] struct {
	Profile
	In D
}

// Unsettled returns the datasets with a profile that only its contents can tell from one of another dataset.
func Unsettled[D comparable](profiles []Held[D]) (datasets []D) {
	for _, p := range profiles {
		inDoubt := func(other Held[D]) bool { return other.In != p.In && p.Likeness(other.Profile) == SameTotal }
		if !slices.Contains(datasets, p.In) && slices.ContainsFunc(profiles, inDoubt) {
			datasets = append(datasets, p.In)
		}
	}
	return datasets
}

// Profiles holds the profiles of a dataset in the order of Compare.
type Profiles []Profile

// contentBytesMax limits the total size of the datasets whose contents are read at a time. A larger one is read alone.
const contentBytesMax = 128 << 20

var contentBytes = semaphore.NewWeighted(contentBytesMax)

// Read returns the profiles of a dataset in an object. If only their contents are unreadable, these remain unknown.
// The function keep selects the profiles, unless it is nil.
func Read(
	ctx context.Context, bucket profileids.Ranger, name string, dataset *metastorev1.Dataset, withContents bool,
	keep func(Profile) bool,
) (all Profiles, err error) {
	if withContents {
		bytes := int64(min(dataset.GetSize(), contentBytesMax))
		if err := contentBytes.Acquire(ctx, bytes); err != nil {
			return nil, err
		}
		defer contentBytes.Release(bytes)
	}
	err = profileids.Each(ctx, bucket, name, dataset, withContents, func(row profileids.Row) {
		if p := digest(row); keep == nil || keep(p) {
			all = append(all, p)
		}
	})
	if withContents && errors.Is(err, profileids.ErrUnreadable) {
		return Read(ctx, bucket, name, dataset, false, keep)
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, Compare)
	for i := 1; i < len(all); i++ {
		if Compare(all[i], all[i-1]) <= 0 {
			all[i].id = all[i-1].id + 1
		}
	}
	return all, nil
}

// Around returns the range of the profiles that have the series and time of p.
func (all Profiles) Around(p Profile) (from, to int) {
	from, _ = slices.BinarySearchFunc(all, Profile{slot: p.slot}, Compare)
	for to = from; to < len(all) && all[to].slot == p.slot; to++ {
	}
	return from, to
}

// Find returns the likeness of the profile that is most similar to p.
func (all Profiles) Find(p Profile) (best Likeness) {
	from, to := all.Around(p)
	for _, other := range all[from:to] {
		best = max(best, p.Likeness(other))
	}
	return best
}
