package cluster

import (
	"sync"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// deltasKept is the number of map changes that are kept. A watcher that lags by more gets the whole map.
const deltasKept = 128

// mapFeed holds the node's copy of the map, and passes changes on to watchers. The version only grows. It is safe for concurrent
// use.
type mapFeed struct {
	// save stores a map durably. It is called before the map becomes visible.
	save func(*clusterv1.RangeMap) error

	offering sync.Mutex // serializes calls of Offer

	mu      sync.Mutex
	current *clusterv1.Map
	deltas  []*clusterv1.MapDelta // consecutive changes, oldest first
	changed chan struct{}         // closed with the next change
}

func newMapFeed(save func(*clusterv1.RangeMap) error) *mapFeed {
	return &mapFeed{save: save, changed: make(chan struct{})}
}

// known returns the map, or nil.
func (f *mapFeed) known() *clusterv1.Map {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current
}

// Version returns the version of the node's map, or 0 if the node has no map.
func (f *mapFeed) Version() uint64 {
	if m := f.known(); m != nil {
		return m.Version()
	}
	return 0
}

// Offer adopts a map if it is newer than the current one.
func (f *mapFeed) Offer(source *clusterv1.RangeMap) error {
	f.offering.Lock()
	defer f.offering.Unlock()
	before := f.known()
	if before != nil && source.GetCluster().GetMapVersion() <= before.Version() {
		return nil
	}
	m, err := clusterv1.NewMap(source)
	if err != nil {
		return err
	}
	if err := f.save(source); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current = m
	if before != nil {
		f.deltas = append(f.deltas, clusterv1.Diff(before.Proto(), source))
		if len(f.deltas) > deltasKept {
			f.deltas = f.deltas[len(f.deltas)-deltasKept:]
		}
	}
	close(f.changed)
	f.changed = make(chan struct{})
	return nil
}

// Since returns the updates after a version, oldest first. It also returns the version that they lead to, and a channel that is
// closed at the next change.
func (f *mapFeed) Since(version uint64) ([]*clusterv1.MapUpdate, uint64, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current == nil || f.current.Version() == version {
		return nil, version, f.changed
	}
	for i, delta := range f.deltas {
		if delta.GetFromVersion() != version {
			continue
		}
		var updates []*clusterv1.MapUpdate
		for _, delta := range f.deltas[i:] {
			updates = append(updates, &clusterv1.MapUpdate{Update: &clusterv1.MapUpdate_Delta{Delta: delta}})
		}
		return updates, f.current.Version(), f.changed
	}
	// Send the whole map. A watcher that is ahead of this node gets it too, and decides for itself what to do with it.
	snapshot := &clusterv1.MapUpdate{Update: &clusterv1.MapUpdate_Snapshot{Snapshot: f.current.Proto()}}
	return []*clusterv1.MapUpdate{snapshot}, f.current.Version(), f.changed
}
