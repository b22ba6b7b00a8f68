package raft

import (
	"runtime/metrics"
	"testing"
)

// largeAllocations returns how many objects above 32 KiB the process has allocated. The runtime counts these at once.
func largeAllocations() uint64 {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs-by-size:bytes"}}
	metrics.Read(samples)
	counts := samples[0].Value.Float64Histogram().Counts
	return counts[len(counts)-1]
}

// The linker does not notice if dragonboat renames the variables that entryslice.go sets. Each entry would then
// allocate a slice of 40 KB. The test counts large objects, not bytes, because ticks and retries allocate more bytes
// the slower the machine is.
func TestEntriesAllocateLittle(t *testing.T) {
	g := openHost(t).Replicas()[0]
	const entries = 50
	without := 0
	for range entries {
		before := largeAllocations()
		applyOne(t, g)
		if largeAllocations() == before {
			without++
		}
	}
	if without < entries/5 {
		t.Fatalf("only %d of %d entries allocated no large object", without, entries)
	}
	t.Logf("%d of %d entries allocated no large object", without, entries)
}

func TestCatchUpSizeIsLowered(t *testing.T) {
	if replacedEntrySize <= maxEntrySize {
		t.Errorf("dragonboat's limit was %d bytes, and is now %d", replacedEntrySize, maxEntrySize)
	}
}
