// Package points tests whether positions in the hash space (points) lie in the intervals (spans) that a request names. A request can
// involve thousands of both, because a query of many tenants has a span for each tenant.
package points

import (
	"cmp"
	"math"
	"slices"
	"sort"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Set is the union of some spans.
type Set struct{ tenants, streams []piece }

// piece is an inclusive interval of points. A set's pieces are sorted and do not touch.
type piece struct{ first, last uint64 }

// Of returns the union of spans, which may be unsorted and may overlap.
func Of(spans []*clusterv1.RangeRef) Set {
	var s Set
	for _, span := range spans {
		p := piece{span.GetLo(), span.GetHi() - 1} // a Hi of 0 means the end of the keyspace
		switch {
		case p.first > p.last:
		case span.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM:
			s.streams = append(s.streams, p)
		default:
			s.tenants = append(s.tenants, p)
		}
	}
	s.tenants, s.streams = join(s.tenants), join(s.streams)
	return s
}

// join sorts pieces, and merges those that overlap or touch.
func join(pieces []piece) []piece {
	slices.SortFunc(pieces, func(a, b piece) int { return cmp.Compare(a.first, b.first) })
	joined := pieces[:0]
	for _, p := range pieces {
		if n := len(joined); n > 0 && (joined[n-1].last == math.MaxUint64 || p.first <= joined[n-1].last+1) {
			joined[n-1].last = max(joined[n-1].last, p.last)
		} else {
			joined = append(joined, p)
		}
	}
	return joined
}

func (s Set) of(keyspace clusterv1.Keyspace) []piece {
	if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
		return s.streams
	}
	return s.tenants
}

// Has reports whether a point is in the set.
func (s Set) Has(keyspace clusterv1.Keyspace, point uint64) bool {
	return s.any(keyspace, point, point)
}

// any reports whether the set contains at least one point of the inclusive interval [first, last].
func (s Set) any(keyspace clusterv1.Keyspace, first, last uint64) bool {
	pieces := s.of(keyspace)
	i := sort.Search(len(pieces), func(i int) bool { return pieces[i].last >= first })
	return i < len(pieces) && pieces[i].first <= last
}

// MayHold reports whether a tenant can have data at any of the set's points in a keyspace. The empty tenant name stands for
// segments.
func (s Set) MayHold(keyspace clusterv1.Keyspace, owner string) bool {
	switch {
	case keyspace == clusterv1.Keyspace_KEYSPACE_STREAM:
		return len(s.streams) > 0
	case owner == "":
		return false
	}
	lo, hi := clusterv1.TenantSpan(owner)
	return s.any(keyspace, lo, hi-1)
}

// First returns the set's lowest point in a keyspace. It reports false if there is none.
func (s Set) First(keyspace clusterv1.Keyspace) (uint64, bool) {
	pieces := s.of(keyspace)
	if len(pieces) == 0 {
		return 0, false
	}
	return pieces[0].first, true
}
