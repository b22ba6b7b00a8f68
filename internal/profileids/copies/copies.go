// Package copies decides whether a block's profiles are in other blocks. The rebuild and the mirror both use its rule:
//
//   - A profile is in another block if that has the same id, series, time and total value.
//   - If the other block has only the same series and time, workers may have dropped the profile in its favour. That
//     counts only if the other block is known to be compacted from this one.
//   - If the total value is the same too, the client has probably repeated its push, and got a new id. That also counts
//     if the workers are known to drop such repeats. Otherwise nobody can tell, and an operator must decide.
//
// So the rule loses no profile, whether workers keep those with the same series and time, as Pyroscope 2.5 does, or
// drop them, as earlier releases do.
//
// A segment that the index was never told of is no job's source. For such segments, Search finds the retried pushes.
package copies

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Likeness says how much two profiles of one tenant and service have in common.
type Likeness int

const (
	Different Likeness = iota
	// SameTime means the same series and time.
	SameTime
	// SameValue means the same series, time and total value.
	SameValue
	// Same means the same id too.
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
	case likeness == Same, likeness != Different && e.Source, likeness == SameValue && e.WorkersDrop:
		return Yes
	case likeness == SameValue:
		return Unknown
	}
	return No
}

// Profile is the digest of one profile.
type Profile struct {
	// slot is the hash of the series and the time.
	slot uint64
	// value and id are the hashes of the total value and of the id. Equal rows of one dataset get consecutive values of
	// id, so that one row cannot count as the copy of several.
	value, id uint32
}

// seed is random, so that no client can choose profiles whose digests collide.
var seed = maphash.MakeSeed()

func digest(row profileids.Row) Profile {
	return Profile{
		slot:  maphash.Comparable(seed, [2]uint64{row.Series, row.TimeNanos}),
		value: uint32(maphash.Comparable(seed, row.Total)),
		id:    uint32(maphash.Comparable(seed, row)) >> 1, // The shift leaves room to count equal rows.
	}
}

// Compare orders profiles, so that similar ones are neighbours.
func Compare(a, b Profile) int {
	return cmp.Or(cmp.Compare(a.slot, b.slot), cmp.Compare(a.value, b.value), cmp.Compare(a.id, b.id))
}

// Likeness compares two profiles.
func (p Profile) Likeness(other Profile) Likeness {
	switch {
	case p.slot != other.slot:
		return Different
	case p.value != other.value:
		return SameTime
	case p.id != other.id:
		return SameValue
	}
	return Same
}

// Profiles holds the profiles of a dataset in the order of Compare.
type Profiles []Profile

// Read returns the profiles of a dataset in an object.
func Read(ctx context.Context, bucket profileids.Ranger, name string, dataset *metastorev1.Dataset) (Profiles, error) {
	var all Profiles
	err := profileids.Each(ctx, bucket, name, dataset, func(row profileids.Row) { all = append(all, digest(row)) })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, Compare)
	for i := 1; i < len(all); i++ {
		if all[i].Likeness(all[i-1]) >= SameValue {
			all[i].id = max(all[i].id, all[i-1].id+1)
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
	at, _ := slices.BinarySearchFunc(all, p, Compare)
	for _, neighbour := range all[max(0, at-1):min(len(all), at+1)] {
		best = max(best, p.Likeness(neighbour))
	}
	return best
}
