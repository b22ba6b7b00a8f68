package raft

import "testing"

// Even tiny entries count as work towards the next round of snapshot records.
func TestSmallEntriesAreWork(t *testing.T) {
	const entries = 1000
	r := newRecords(entries * entryWork)
	for range entries - 1 {
		r.applied(workOf(1, 0))
	}
	if len(r.due) > 0 {
		t.Fatal("a round is due too early")
	}
	r.applied(workOf(1, 0))
	if len(r.due) == 0 {
		t.Fatal("no round is due")
	}
}
