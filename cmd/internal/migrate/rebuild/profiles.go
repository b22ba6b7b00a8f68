package rebuild

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// profile is the digest of one profile. The package uses it to compare the profiles of one tenant and service. It keeps the
// invariant duplicates-need-proof: two profiles are the same only if they have the same id, series, time and total value.
type profile struct {
	// slot is the hash of series and time. Compaction keeps only one of the profiles with the same slot.
	slot uint64
	// rest is the hash of the whole row. Equal rows of one dataset get consecutive values, so that one row cannot count as the copy of several.
	rest uint64
}

// seed is random, so that no client can choose profiles whose digests collide.
var seed = maphash.MakeSeed()

func compareProfiles(a, b profile) int {
	return cmp.Or(cmp.Compare(a.slot, b.slot), cmp.Compare(a.rest, b.rest))
}

// profiles holds the profiles of a dataset in ascending order.
type profiles []profile

func (all profiles) has(p profile) bool {
	_, found := slices.BinarySearchFunc(all, p, compareProfiles)
	return found
}

// profiles reads the profiles of a dataset.
func (r *run) profiles(ctx context.Context, o *object, dataset *metastorev1.Dataset) (all profiles, err error) {
	if err := r.pace.wait(ctx); err != nil {
		return nil, err
	}
	err = profileids.Each(ctx, r.bucket, o.entry.Name, dataset, func(row profileids.Row) {
		// The shift leaves room to count equal rows without an overflow.
		all = append(all, profile{maphash.Comparable(seed, [2]uint64{row.Series, row.TimeNanos}), maphash.Comparable(seed, row) >> 1})
	})
	r.update(func(counts *Counts) { counts.Compared++ })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, compareProfiles)
	for i := 1; i < len(all); i++ {
		if all[i].slot == all[i-1].slot {
			all[i].rest = max(all[i].rest, all[i-1].rest+1)
		}
	}
	return all, nil
}

// intact reports whether an object has the size that its metadata records. Only an intact copy justifies deleting another copy.
func (o *object) intact() bool { return o.block.Size == 0 || o.block.Size == uint64(o.entry.Size) }
