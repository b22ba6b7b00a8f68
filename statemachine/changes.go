package statemachine

import (
	"slices"
	"sync"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// changes remembers the last Raft entry that has added or removed a block in each partition. It grows by four entries a day.
type changes struct {
	mu   sync.Mutex
	last map[uint64]uint64
}

func (a *changes) note(partition, entry uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == nil {
		a.last = map[uint64]uint64{}
	}
	a.last[partition] = entry
}

// ChangedAfter returns the partitions that may have got or lost a block after the given Raft entry, in any order. So a
// leader's loop need not read the other partitions again. The result omits the blocks that came with a range or a
// snapshot, or before the replica was started.
func (v View) ChangedAfter(entry uint64) (partitions []uint64) {
	v.memory.changes.mu.Lock()
	defer v.memory.changes.mu.Unlock()
	for partition, last := range v.memory.changes.last {
		if last > entry {
			partitions = append(partitions, partition)
		}
	}
	return partitions
}

// HasRanges reports whether the group's ranges are still the given ones.
func (v View) HasRanges(earlier []*clusterv1.Range) bool {
	return slices.EqualFunc(earlier, v.Ranges, func(a, b *clusterv1.Range) bool {
		return a.GetRangeId() == b.GetRangeId() && a.GetEpoch() == b.GetEpoch()
	})
}
