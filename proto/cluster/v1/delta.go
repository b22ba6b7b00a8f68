package clusterv1

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Diff returns the delta between two versions of a cluster's map. The delta shares records with the maps, so none of them may be modified.
func Diff(old, new *RangeMap) *MapDelta {
	d := &MapDelta{FromVersion: old.GetCluster().GetMapVersion(), Cluster: new.GetCluster()}
	d.Nodes, d.RemovedNodes = diff(old.GetNodes(), new.GetNodes(), (*Node).GetNodeId)
	d.Groups, d.RemovedGroups = diff(old.GetGroups(), new.GetGroups(), (*Group).GetGroupId)
	d.Ranges, d.RemovedRanges = diff(old.GetRanges(), new.GetRanges(), (*Range).GetRangeId)
	return d
}

// Apply returns the result of applying a delta to a map. The old map is unchanged but shares records with the new one, so neither may
// be modified. Apply fails if the delta is for another cluster or version, or removes an unknown record; the caller should then fetch
// the whole map. Use NewMap to validate the result.
func Apply(old *RangeMap, delta *MapDelta) (*RangeMap, error) {
	was, is := old.GetCluster(), delta.GetCluster()
	switch {
	case is == nil:
		return nil, fmt.Errorf("map delta: no cluster record")
	case was.GetClusterId() != is.GetClusterId():
		return nil, fmt.Errorf("map delta: the delta is for cluster %q, but the map is for cluster %q", is.GetClusterId(), was.GetClusterId())
	case was.GetMapVersion() != delta.GetFromVersion():
		return nil, fmt.Errorf("map delta: the delta applies to version %d, but the map has version %d", delta.GetFromVersion(), was.GetMapVersion())
	case is.GetMapVersion() < was.GetMapVersion():
		return nil, fmt.Errorf("map delta: the delta would take the map back from version %d to %d", was.GetMapVersion(), is.GetMapVersion())
	}
	m := &RangeMap{Cluster: is}
	var err error
	if m.Nodes, err = patch(old.GetNodes(), delta.GetNodes(), delta.GetRemovedNodes(), (*Node).GetNodeId); err != nil {
		return nil, fmt.Errorf("map delta: node %w", err)
	}
	if m.Groups, err = patch(old.GetGroups(), delta.GetGroups(), delta.GetRemovedGroups(), (*Group).GetGroupId); err != nil {
		return nil, fmt.Errorf("map delta: group %w", err)
	}
	if m.Ranges, err = patch(old.GetRanges(), delta.GetRanges(), delta.GetRemovedRanges(), (*Range).GetRangeId); err != nil {
		return nil, fmt.Errorf("map delta: range %w", err)
	}
	SortRanges(m.Ranges)
	return m, nil
}

// SortRanges sorts ranges as in a map: by keyspace, then by first point.
func SortRanges(ranges []*Range) {
	slices.SortFunc(ranges, func(a, b *Range) int {
		return cmp.Or(cmp.Compare(a.GetKeyspace(), b.GetKeyspace()), cmp.Compare(a.GetLo(), b.GetLo()))
	})
}

func diff[R proto.Message, K cmp.Ordered](old, new []R, key func(R) K) (changed []R, removed []K) {
	before := map[K]R{}
	for _, record := range old {
		before[key(record)] = record
	}
	for _, record := range new {
		k := key(record)
		if was, known := before[k]; !known || !proto.Equal(was, record) {
			changed = append(changed, record)
		}
		delete(before, k)
	}
	return changed, slices.Sorted(maps.Keys(before))
}

func patch[R any, K cmp.Ordered](old, changed []R, removed []K, key func(R) K) ([]R, error) {
	records := make(map[K]R, len(old)+len(changed))
	for _, record := range old {
		records[key(record)] = record
	}
	for _, k := range removed {
		if _, known := records[k]; !known {
			return nil, fmt.Errorf("%v is to be removed, but does not exist", k)
		}
		delete(records, k)
	}
	for _, record := range changed {
		records[key(record)] = record
	}
	patched := slices.Collect(maps.Values(records))
	slices.SortFunc(patched, func(a, b R) int { return cmp.Compare(key(a), key(b)) })
	return patched, nil
}
