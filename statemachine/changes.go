package statemachine

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/index"
)

// changes remembers the last Raft entry that has added or removed a block in each partition. It grows by four entries a day.
type changes struct {
	mu   sync.Mutex
	last map[uint64]uint64
	// moves has the last movesKept ranges that have come or gone, the oldest first.
	moves []movedRange
}

const movesKept = 256

type movedRange struct {
	entry uint64
	// span is widened to whole tenants. It is nil for a range of streams.
	span *clusterv1.RangeRef
}

func (a *changes) noteMove(r *clusterv1.Range, entry uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	move := movedRange{entry: entry}
	if r.GetKeyspace() == ofTenants {
		last := clusterv1.TenantStart(r.GetHi()-1) | ^clusterv1.TenantStart(math.MaxUint64)
		move.span = &clusterv1.RangeRef{Keyspace: ofTenants, Lo: clusterv1.TenantStart(r.GetLo()), Hi: last + 1}
	}
	a.moves = append(a.moves, move)
	if len(a.moves) > movesKept { // The oldest that is kept stands for all earlier ones, which may have moved any tenant.
		a.moves = a.moves[1:]
		a.moves[0].span = &clusterv1.RangeRef{Keyspace: ofTenants}
	}
}

func (a *changes) movesAfter(entry uint64) []movedRange {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.moves), func(m movedRange) bool { return m.entry <= entry })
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

// Moved names the tenants whose blocks may have come or gone with ranges.
type Moved struct {
	moves []movedRange
	// Present lists those of them that have index shards in the group's ranges now, in order.
	Present []string
}

// Has reports whether a tenant is one of them. m may be nil.
func (m *Moved) Has(tenant string) bool {
	point, _ := clusterv1.TenantSpan(tenant)
	return m != nil && slices.ContainsFunc(m.moves, func(move movedRange) bool { return move.span != nil && move.span.Contains(point) })
}

// MovedAfter is like ChangedAfter, for the blocks that have come or gone with a range. It returns nil if no range has
// moved. A split or a merge moves nothing. It reads the index shards of the moved tenants.
func (v View) MovedAfter(ctx context.Context, entry uint64) (*Moved, error) {
	moves, present := v.memory.changes.movesAfter(entry), map[string]bool{}
	if len(moves) == 0 {
		return nil, nil
	}
	for _, move := range moves {
		for _, own := range v.Ranges {
			if move.span == nil || !own.Overlaps(move.span) {
				continue
			}
			lo, hi := max(own.GetLo(), move.span.Lo), min(own.GetHi()-1, move.span.Hi-1)+1
			note := func(key index.ShardKey, _ index.Record) { present[key.Tenant] = true }
			if _, err := v.Index.TenantShards(ctx, lo, hi, nil, math.MaxInt, nil, note); err != nil {
				return nil, err
			}
		}
	}
	return &Moved{moves, slices.Sorted(maps.Keys(present))}, nil
}

// HasRanges reports whether the group's ranges are still the given ones.
func (v View) HasRanges(earlier []*clusterv1.Range) bool {
	return slices.EqualFunc(earlier, v.Ranges, func(a, b *clusterv1.Range) bool {
		return a.GetRangeId() == b.GetRangeId() && a.GetEpoch() == b.GetEpoch()
	})
}
