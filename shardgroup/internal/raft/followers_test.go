package raft

import (
	"maps"
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestSilentFollowers(t *testing.T) {
	var f followers
	members := &nodev1.Membership{Voters: map[uint64]string{1: "a", 2: "b", 3: "c"}, Learners: map[uint64]string{4: "d"}}
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	expect := func(term uint64, second int64, want map[uint64]int64) {
		t.Helper()
		if got := f.silent(1, term, members, time.Second, at(second)); !maps.Equal(got, want) {
			t.Errorf("term %d, second %d: silent %v, want %v", term, second, got, want)
		}
	}
	f.answered(2, 5, at(0))
	expect(5, 0, map[uint64]int64{3: 0, 4: 0})
	f.answered(4, 5, at(1)) // one response is enough for a learner
	f.answered(3, 4, at(9)) // an earlier term does not count
	expect(5, 9, map[uint64]int64{2: 9e9, 3: 9e9})
	f.answered(2, 5, at(10))
	expect(6, 10, map[uint64]int64{2: 0, 3: 0, 4: 0})
}
