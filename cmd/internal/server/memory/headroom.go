package memory

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// headroom is extra garbage that may accumulate between collections. By default Go collects whenever the heap doubles. That is
	// too often for a node: its live heap is only about 50 MiB, but under load it allocates about 200 MiB per second. Unlike a
	// higher GOGC, the headroom does not grow with the heap.
	headroom = 64 << 20
	// headroomFrom is the smallest Go memory limit at which the headroom is used.
	headroomFrom = 16 * headroom
	// smallHeap is the smallest heap size that is assumed when the headroom is converted to a GOGC percentage. An idle process with
	// a smaller heap therefore gets less headroom, and stays small.
	smallHeap = 32 << 20
)

var headroomOnce sync.Once

// KeepHeadroom makes the process collect garbage less often from now on, unless its memory limit is small.
func (p Plan) KeepHeadroom() {
	if p.Go == 0 || p.Go >= headroomFrom {
		headroomOnce.Do(adjust)
	}
}

// adjust sets GOGC from the current live heap, and runs again after the next collection.
func adjust() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(100 + int(100*headroom/max(live[0].Value.Uint64(), smallHeap)))
	runtime.AddCleanup(new(*int), func(struct{}) { adjust() }, struct{}{})
}
