package memory

import (
	"cmp"
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/storage/malloc"
)

var (
	headroomOnce sync.Once
	// forWrites is the headroom that the recent writes ask for.
	forWrites atomic.Int64
)

// KeepHeadroom makes the process collect garbage whenever the heap has grown by half, plus a headroom. By default Go collects
// whenever the heap has doubled. That makes each cached byte cost two, and yet is too often for a small heap: a busy node allocates
// about 200 MiB per second.
func (p Plan) KeepHeadroom() {
	headroomOnce.Do(func() { adjust(p.Budget) })
}

// adjust sets GOGC from the current live heap, and runs again after the next collection. A tiny heap gets less headroom, and stays small.
func adjust(budget int64) {
	live, _ := heap()
	headroom := size(0, budget/32, mib, 64*mib)
	debug.SetGCPercent(50 + int(100*(headroom+min(forWrites.Load(), budget/16*3))/max(live, headroom/2)))
	runtime.AddCleanup(new(*int), adjust, budget)
}

// garbageRatio is about how many bytes a node allocates for each byte that it writes to its store.
const garbageRatio = 20

// FollowWrites adds one second of the writes' garbage to the headroom, until ctx ends. Each collection delays writes, and
// 2,000 segments a second would otherwise cause three a second. A node that is limited to less than two CPUs is full at
// a lower rate, and collects more slowly, so it counts more seconds. The addition is at most 3/16 of the budget:
//
//	writes    CPU limit  headroom with the default budget
//	none      any        32 MiB
//	1 MiB/s   none       32 + 20
//	1 MiB/s   0.5        32 + 80
//	20 MiB/s  any        32 + 192
//
// The function written returns the bytes that the store has been given so far, and limit returns the CPU limit, or 0.
func FollowWrites(ctx context.Context, written func() uint64, limit func() float64) {
	defer forWrites.Store(0)
	for before := written(); retry.Pause(ctx, time.Second); {
		now := written()
		garbage := float64(now-before) * garbageRatio
		if garbage > 0 { // An idle node need not read its limit.
			garbage *= max(1, 2/cmp.Or(limit(), 2))
		}
		// Workers' results come in bursts, so the headroom shrinks slowly.
		forWrites.Store(max(int64(garbage), forWrites.Load()/2))
		before = now
	}
}

// heap returns the size of the live heap, and the sum of all allocations so far.
func heap() (live, allocated int64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64()), int64(samples[1].Value.Uint64())
}

// A process is idle if it allocates less than idleBytes in idleInterval.
const idleInterval, idleBytes = 10 * time.Second, 10 * mib

// ReleaseWhenIdle returns free memory to the system whenever the process has become idle, until ctx ends. Go would keep the room
// for garbage, and the C allocator all that lies between blocks in use. The caches stay. A release costs a collection, so the next
// one waits until half as much as the live heap has been allocated.
func ReleaseWhenIdle(ctx context.Context) {
	var before, released int64
	for retry.Pause(ctx, idleInterval) {
		live, allocated := heap()
		if allocated-before < idleBytes && allocated-released > live/2 {
			debug.FreeOSMemory()
			malloc.Trim()
			released = allocated
		}
		before = allocated
	}
}
