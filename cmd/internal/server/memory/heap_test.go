package memory_test

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/server/memory"
)

func gcPercent() uint64 { return metric("/gc/gogc:percent") }

func metric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// collectUntil collects garbage until GOGC is within bounds.
func collectUntil(t *testing.T, least, most uint64) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); gcPercent() < least || gcPercent() > most; runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatalf("GOGC is %d, want %d to %d", gcPercent(), least, most)
		}
	}
}

// The headroom of the default budget is 32 MiB, however large the heap is.
func TestHeadroom(t *testing.T) {
	memory.Unlimited(0, memory.Sizes{}).KeepHeadroom()
	collectUntil(t, 250, 250)
	large := make([]byte, 256*mib)
	collectUntil(t, 60, 62)
	runtime.KeepAlive(large)
	collectUntil(t, 250, 250)
}

// The headroom follows the writes, up to 3/16 of the budget. Only a limit below two CPUs enlarges it.
func TestWritesAddHeadroom(t *testing.T) {
	memory.Unlimited(0, memory.Sizes{}).KeepHeadroom()
	var rate, written, milliCPUs atomic.Uint64
	limit := func() float64 { return float64(milliCPUs.Load()) / 1000 }
	ctx, stop := context.WithCancel(t.Context())
	var follower sync.WaitGroup
	follower.Go(func() { memory.FollowWrites(ctx, func() uint64 { return written.Add(rate.Load()) }, limit) })
	defer follower.Wait()
	defer stop()

	live := make([]byte, 200*mib)
	rate.Store(4 * mib)
	collectUntil(t, 103, 106) // 100 + 32 + 80 MiB of garbage
	rate.Store(12 * mib)
	collectUntil(t, 158, 162) // 100 + 32 + 192
	milliCPUs.Store(8000)
	rate.Store(4 * mib)
	collectUntil(t, 103, 106)
	milliCPUs.Store(500)
	rate.Store(3 * mib / 2)
	collectUntil(t, 123, 126) // 100 + 32 + four seconds of 30
	rate.Store(0)
	collectUntil(t, 65, 75)
	runtime.KeepAlive(live)
}

var garbage []byte

// A busy process pays for no extra collection. An idle one pays for one, which returns its garbage to the system.
func TestOnlyAnIdleProcessReleasesMemory(t *testing.T) {
	const forced, kept = "/gc/cycles/forced:gc-cycles", "/memory/classes/heap/free:bytes"
	synctest.Test(t, func(t *testing.T) {
		go memory.ReleaseWhenIdle(t.Context())
		before := metric(forced)
		for range 60 {
			garbage = make([]byte, 4*mib)
			time.Sleep(time.Second)
		}
		if cycles := metric(forced) - before; cycles != 0 {
			t.Errorf("%d collections were forced on a busy process", cycles)
		}
		// The runtime keeps a few MiB for itself, depending on the schedule, so the garbage must be much larger than that.
		garbage = make([]byte, 256*mib)
		garbage = nil
		time.Sleep(10 * time.Minute)
		if cycles := metric(forced) - before; cycles != 1 || metric(kept) > 64*mib {
			t.Errorf("an idle process forced %d collections, and keeps %d free bytes", cycles, metric(kept))
		}
	})
}
