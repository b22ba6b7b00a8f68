package raft

import (
	"errors"
	"sync/atomic"
	"testing"
)

func TestWaitingCallersShareAFailedRead(t *testing.T) {
	var cached Cached[int]
	var changes atomic.Uint64
	damaged, reads := errors.New("checksum mismatch"), 0
	fail := func() (any, error) {
		reads++
		return nil, damaged
	}
	// Three callers arrive before the first read ends.
	atArrival := cached.failure.Load()
	for range 3 {
		if _, err := cached.get(atArrival, &changes, fail); !errors.Is(err, damaged) || reads != 1 {
			t.Fatalf("got %v after %d reads, want the error of the first", err, reads)
		}
	}
	got, err := cached.get(cached.failure.Load(), &changes, func() (any, error) { return 7, nil })
	if got != 7 || err != nil {
		t.Errorf("a later caller got %d, %v; want the result of its own read", got, err)
	}
}
