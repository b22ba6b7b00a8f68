package repair

import (
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A scan that starts too late leaves blocks out whose removal was undone.
func TestUndoScansFromTheOldestPartition(t *testing.T) {
	from := func(second uint64) *adminv1.GroupUndone {
		return &adminv1.GroupUndone{Outcome: &raftlogv1.RetentionUndone{Oldest: second}}
	}
	for name, c := range map[string]struct {
		groups []*adminv1.GroupUndone
		want   time.Time
	}{
		"the oldest of several":   {[]*adminv1.GroupUndone{from(7), from(5), from(9)}, time.Unix(5, 0)},
		"a group undid nothing":   {[]*adminv1.GroupUndone{from(5), from(0), from(9)}, time.Unix(5, 0)},
		"nothing was undone":      {[]*adminv1.GroupUndone{from(0)}, time.Time{}},
		"a group did not respond": {[]*adminv1.GroupUndone{from(5), {Error: "no leader"}}, time.Time{}},
	} {
		if got := oldestUndone(&adminv1.UndoRetentionResponse{Groups: c.groups}); !got.Equal(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
