// Package wait lets tests wait for a condition, in real or in simulated time.
package wait

import (
	"testing"
	"time"
)

const (
	// Patience is how long a test waits before it fails. It only ends tests that hang, and says nothing about the speed of the code.
	Patience = 3 * time.Minute
	// pauseMax is the longest time between two checks. Pauses grow, because each check costs CPU time even if waiting does not.
	pauseMax = 50 * time.Millisecond
)

// For checks a condition until it holds, and fails the test after Patience. The condition must stay true until it has been checked.
func For(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for begun := time.Now(); !condition(); {
		waited := time.Since(begun)
		if waited > Patience {
			t.Fatalf("waited %v in vain for %s", Patience, what)
		}
		time.Sleep(min(time.Millisecond+waited/8, pauseMax))
	}
}
