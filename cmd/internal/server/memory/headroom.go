package memory

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// Go collects garbage whenever the heap has doubled. A node holds some 50 MiB there, and under load makes four
	// times as much garbage a second. So this much more may gather. Unlike a higher GOGC it does not grow with the heap.
	headroom = 64 << 20
	// The least limit of Go's memory that has room for it.
	headroomFrom = 16 * headroom
	// A heap counts as so large at least: one that is at rest stays small.
	smallHeap = 32 << 20
)

var headroomOnce sync.Once

// KeepHeadroom has the process collect garbage less often from here on, unless its memory is short.
func (p Plan) KeepHeadroom() {
	if p.Go == 0 || p.Go >= headroomFrom {
		headroomOnce.Do(adjust)
	}
}

// adjust sets GOGC by what the last collection left, and again after the next one.
func adjust() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(100 + int(100*headroom/max(live[0].Value.Uint64(), smallHeap)))
	runtime.AddCleanup(new(*int), func(struct{}) { adjust() }, struct{}{})
}
