//go:build skerry_faults

package server

import (
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// clockOff returns a function that gives the wall clock's offset, so that tests can make the clock jump. The offset is read every 100
// ms from the file named by SKERRY_FAULT_CLOCK_FILE. A missing or invalid file leaves it unchanged.
func clockOff() func() time.Duration {
	path := os.Getenv("SKERRY_FAULT_CLOCK_FILE")
	if path == "" {
		return nil
	}
	var offset atomic.Int64
	read := func() {
		content, err := os.ReadFile(path)
		if err != nil {
			return
		}
		if d, err := time.ParseDuration(strings.TrimSpace(string(content))); err == nil {
			offset.Store(int64(d))
		}
	}
	read()
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			read()
		}
	}()
	return func() time.Duration { return time.Duration(offset.Load()) }
}

// recordWork returns the number in SKERRY_FAULT_RECORD_WORK, so that tests can truncate Raft logs early.
func recordWork() uint32 {
	work, _ := strconv.ParseUint(os.Getenv("SKERRY_FAULT_RECORD_WORK"), 10, 32) // without a number, 0 selects the default
	return uint32(work)
}

// callBudget returns the duration in SKERRY_FAULT_CALL_BUDGET, so that a busy machine fails no call of a test.
func callBudget() time.Duration {
	budget, _ := time.ParseDuration(os.Getenv("SKERRY_FAULT_CALL_BUDGET")) // Without a duration, 0 selects the defaults.
	return budget
}
