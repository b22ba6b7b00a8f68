package memory_test

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/server/memory"
)

func gcPercent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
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

// The headroom is 64 MiB however large the heap is, and there is none under a low limit.
func TestHeadroom(t *testing.T) {
	before := gcPercent()
	memory.Divide(512*mib, memory.Sizes{}, true).KeepHeadroom()
	if gcPercent() != before {
		t.Errorf("GOGC went from %d to %d in 512 MiB", before, gcPercent())
	}
	memory.Plan{}.KeepHeadroom()
	collectUntil(t, 300, 300)
	large := make([]byte, 256*mib)
	collectUntil(t, 120, 125)
	runtime.KeepAlive(large)
	collectUntil(t, 300, 300)
}
