package statemachine

import (
	"sync"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/statemachine/index"
)

// arrivals remembers the last Raft entry that has added a block to each partition. It grows by four entries a day.
type arrivals struct {
	mu   sync.Mutex
	last map[uint64]uint64
}

func (a *arrivals) note(block ulid.ULID, entry uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == nil {
		a.last = map[uint64]uint64{}
	}
	a.last[index.PartitionOf(block)] = entry
}

// ArrivedAfter returns the partitions that may have got a block after the given Raft entry, in no particular order. So a
// leader's loop need not read the other partitions again. The result omits the blocks that came with a range or a
// snapshot, or before the replica was started.
func (v View) ArrivedAfter(entry uint64) (partitions []uint64) {
	v.memory.arrivals.mu.Lock()
	defer v.memory.arrivals.mu.Unlock()
	for partition, last := range v.memory.arrivals.last {
		if last > entry {
			partitions = append(partitions, partition)
		}
	}
	return partitions
}
