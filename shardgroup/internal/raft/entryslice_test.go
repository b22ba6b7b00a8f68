package raft

import (
	"math"
	"runtime"
	"testing"
)

// The linker does not notice if dragonboat renames the variables that entryslice.go sets.
func TestEntriesAllocateLittle(t *testing.T) {
	g := openHost(t).Replicas()[0]
	least := uint64(math.MaxUint64)
	for range 10 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 5 {
			applyOne(t, g)
		}
		runtime.ReadMemStats(&after)
		least = min(least, (after.TotalAlloc-before.TotalAlloc)/5)
	}
	if t.Logf("an entry allocates %d bytes", least); least > 36<<10 {
		t.Fail()
	}
}
