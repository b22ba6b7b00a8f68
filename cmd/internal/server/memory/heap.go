package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/storage/malloc"
)

var headroomOnce sync.Once

// KeepHeadroom makes the process collect garbage whenever the heap has grown by half, plus a fixed headroom. By default Go collects
// whenever the heap has doubled. That makes each cached byte cost two, and yet is too often for a small heap: a busy node allocates
// about 200 MiB per second.
func (p Plan) KeepHeadroom() {
	headroomOnce.Do(func() { adjust(size(0, p.Budget/24, mib, 64*mib)) })
}

// adjust sets GOGC from the current live heap, and runs again after the next collection. A tiny heap gets less headroom, and stays small.
func adjust(headroom int64) {
	live, _ := heap()
	debug.SetGCPercent(50 + int(100*headroom/max(live, headroom/2)))
	runtime.AddCleanup(new(*int), adjust, headroom)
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
