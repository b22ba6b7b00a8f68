package simnet

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test for whole nodes. They keep timers and channels in instances of sync.Pool, and these must not cross the border
// of a bubble. So Test empties all pools before and after, and the test must not run in parallel with others.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	emptyPools := func() {
		runtime.GC() // The first collection only moves a pool's items to its victim cache.
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, test)
}
