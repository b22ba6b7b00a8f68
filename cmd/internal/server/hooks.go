//go:build !skerry_faults

package server

import "time"

// clockOff returns nil. Builds with the tag skerry_faults use it to skew the wall clock in tests.
func clockOff() func() time.Duration { return nil }

// recordWork returns 0, which selects the default. Builds with the tag skerry_faults use it to truncate Raft logs early in tests.
func recordWork() uint32 { return 0 }

// callBudget returns 0, which selects the router's default timeouts. Builds with the tag skerry_faults can lengthen them.
func callBudget() time.Duration { return 0 }
