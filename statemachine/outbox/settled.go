package outbox

import "sync/atomic"

// Settled caches, for the readers of one replica, the number up to which each stream's transfers are finished. Without it, a query
// would read the job list of every stream that ever had data of its tenant. A finished transfer stays finished, so a cached number is
// valid for the state that it was read from and for later states, until the stream leaves the group. The zero value is an empty cache.
// It is safe for concurrent use.
type Settled struct {
	slots [1024]atomic.Pointer[settledStream]
}

type settledStream struct {
	shard           uint32
	number, applied uint64
}

// WithSettled returns a view that uses and fills the given cache, which may be nil. The second argument is the index of the last
// Raft entry that was applied to the view's state.
func (v View) WithSettled(cache *Settled, applied uint64) View {
	v.settled, v.applied = cache, applied
	return v
}

// finished returns the number of a tenant's last finished transfer in a stream that uses bundles.
func (v View) finished(shard uint32, tenant string, issued uint64) (uint64, error) {
	var slot *atomic.Pointer[settledStream]
	var known *settledStream
	if v.settled != nil {
		slot = &v.settled.slots[shard%uint32(len(v.settled.slots))]
		known = slot.Load()
	}
	if known != nil && known.shard == shard && known.applied <= v.applied && issued <= known.number {
		return issued, nil
	}
	list, err := v.bundles.list(shard)
	if err != nil {
		return 0, err
	}
	if list == nil {
		return 0, errNoJobList(shard)
	}
	if slot != nil && (known == nil || known.shard != shard || known.number < list.settled) {
		slot.Store(&settledStream{shard, list.settled, v.applied})
	}
	return list.finished(Position{shard, issued, tenant})
}
