// Package slowtest keeps slow tests out of go test -short, which is meant to be run after every edit.
package slowtest

import "testing"

// Skip skips a test under -short. Call it in tests that take more than about half a second.
//
// It skips nothing under the race detector: CI combines -race with -short to get fewer rounds of each test, not fewer tests.
// A test that is too slow even for that run asks testing.Short itself.
func Skip(t testing.TB) {
	t.Helper()
	if testing.Short() && !raceDetector {
		t.Skip("slow: runs without -short")
	}
}
