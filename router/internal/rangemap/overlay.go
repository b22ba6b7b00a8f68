package rangemap

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ErrOtherCluster means that a node's map belongs to another cluster.
var ErrOtherCluster = errors.New("range map of another cluster")

// learn overlays hints (range descriptors from groups) on a map. At each point the range with the higher epoch wins, and the map wins a
// tie, so a hint from a lagging replica never replaces newer information. If a hint covers only part of a range, the rest of the range
// keeps its old epoch. If that epoch is outdated, the owning group corrects it at the router's next call for the rest of the range.
//
// It returns the map itself if no point changed its owner or epoch.
func learn(m *clusterv1.Map, hints []*clusterv1.Range) (*clusterv1.Map, error) {
	source := m.Proto()
	tenants, tenantsChanged := overlay(m.Ranges(clusterv1.Keyspace_KEYSPACE_TENANT), in(hints, clusterv1.Keyspace_KEYSPACE_TENANT))
	streams, streamsChanged := overlay(m.Ranges(clusterv1.Keyspace_KEYSPACE_STREAM), in(hints, clusterv1.Keyspace_KEYSPACE_STREAM))
	if !tenantsChanged && !streamsChanged {
		return m, nil
	}
	learnt, err := clusterv1.NewMap(&clusterv1.RangeMap{
		Cluster: source.GetCluster(), Nodes: source.GetNodes(), Groups: source.GetGroups(),
		Ranges: slices.Concat(tenants, streams),
	})
	if err != nil {
		return nil, fmt.Errorf("update the range map, using the range descriptors that groups returned: %w", err)
	}
	return learnt, nil
}

// succeed merges a fetched map with the current one. Nodes and groups come from the newer version. For ranges the higher epoch wins,
// because a data group's own descriptors may be ahead of the directory.
func succeed(current, fetched *clusterv1.Map) (*clusterv1.Map, error) {
	if current == nil {
		return fetched, nil
	}
	if have, got := current.Proto().GetCluster().GetClusterId(), fetched.Proto().GetCluster().GetClusterId(); have != got {
		return nil, fmt.Errorf("%w: %q, want %q", ErrOtherCluster, got, have)
	}
	older, newer := current, fetched
	if fetched.Version() <= current.Version() {
		older, newer = fetched, current
	}
	merged, err := learn(newer, older.Proto().GetRanges())
	if err != nil {
		// The older map has a range with a higher epoch, but that range's group is no longer in the newer map. Use the newer map unchanged.
		return newer, nil
	}
	return merged, nil
}

func in(ranges []*clusterv1.Range, keyspace clusterv1.Keyspace) []*clusterv1.Range {
	var found []*clusterv1.Range
	for _, r := range ranges {
		ref := &clusterv1.RangeRef{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi()}
		if r.GetKeyspace() == keyspace && ref.Valid() && r.GetEpoch() > 0 {
			found = append(found, r)
		}
	}
	return found
}

// overlay cuts the hash space at every range boundary in the two lists, and picks the range with the highest epoch for each piece. It
// then joins adjacent pieces of the same range.
func overlay(base, hints []*clusterv1.Range) (result []*clusterv1.Range, changed bool) {
	if len(hints) == 0 {
		return base, false
	}
	cuts := make([]uint64, 0, len(base)+2*len(hints))
	for _, r := range base {
		cuts = append(cuts, r.GetLo())
	}
	for _, r := range hints {
		// A Hi of 0 means the end of the space. Adding it as a cut is harmless, because the first range in base already adds a cut at 0.
		cuts = append(cuts, r.GetLo(), r.GetHi())
	}
	slices.Sort(cuts)
	cuts = slices.Compact(cuts)

	winners := winners(cuts, base, hints)
	for i := 0; i < len(cuts); {
		next := i + 1
		for next < len(cuts) && winners[next] == winners[i] {
			next++
		}
		hi := uint64(0)
		if next < len(cuts) {
			hi = cuts[next]
		}
		result = append(result, trimmed(winners[i], cuts[i], hi))
		i = next
	}
	if slices.Equal(result, base) {
		return base, false
	}
	return result, true
}

// winners returns the range with the highest epoch for each piece between two cuts.
func winners(cuts []uint64, base, hints []*clusterv1.Range) []*clusterv1.Range {
	result := make([]*clusterv1.Range, len(cuts))
	at := 0
	for i, cut := range cuts {
		for at+1 < len(base) && base[at+1].GetLo() <= cut {
			at++
		}
		result[i] = base[at]
	}
	for _, hint := range hints {
		i, _ := slices.BinarySearch(cuts, hint.GetLo())
		for ; i < len(cuts) && hint.Contains(cuts[i]); i++ {
			if hint.GetEpoch() > result[i].GetEpoch() {
				result[i] = hint
			}
		}
	}
	return result
}

func trimmed(r *clusterv1.Range, lo, hi uint64) *clusterv1.Range {
	if r.GetLo() == lo && r.GetHi() == hi {
		return r
	}
	part := proto.Clone(r).(*clusterv1.Range)
	part.Lo, part.Hi = lo, hi
	return part
}
