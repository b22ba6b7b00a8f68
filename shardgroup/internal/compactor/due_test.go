package compactor

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A count of due jobs is reused only while nothing suggests that the backlog has ended or has moved to another level.
func TestWhenACountIsReused(t *testing.T) {
	counted := time.Unix(1000, 0)
	backlog := &nodev1.DueWork{More: true, Levels: []*nodev1.DueLevel{{Level: 1, Jobs: maxDueJobs}}}
	twoLevels := &nodev1.DueWork{More: true, Levels: []*nodev1.DueLevel{{Level: 1, Jobs: 2}, {Level: 2, Jobs: maxDueJobs - 2}}}
	few := &nodev1.DueWork{Levels: []*nodev1.DueLevel{{Level: 1, Jobs: 3}}}
	for _, c := range []struct {
		name     string
		due      *nodev1.DueWork
		age      time.Duration
		slots    int
		assigned []uint32 // the level of each assigned job
		created  uint32   // the level of one new job
		want     bool
	}{
		{"all slots were filled", backlog, recountAfter, 2, []uint32{1, 1}, 1, true},
		{"the count is old", backlog, recountAfter + 1, 2, []uint32{1, 1}, 1, false},
		{"the poll had no slots", backlog, 0, 0, nil, 1, false},
		{"a slot stayed free", backlog, 0, 2, []uint32{1}, 1, false},
		{"a job of a lower level was assigned", backlog, 0, 2, []uint32{0, 1}, 1, false},
		{"a job of a lower level was created", backlog, 0, 2, []uint32{1, 1}, 0, false},
		{"the level has no work left", backlog, 0, 2, []uint32{1, 2}, 1, false},
		{"the lowest level had few jobs", twoLevels, 0, 2, []uint32{1, 1}, 1, false},
		{"there was no backlog", few, 0, 2, []uint32{1, 1}, 1, false},
		{"nothing was counted", nil, 0, 2, []uint32{0, 0}, 0, false},
	} {
		d := schedule.Decision{Slots: c.slots, Create: []compaction.Job{{Level: c.created}}}
		for _, level := range c.assigned {
			d.Assign = append(d.Assign, schedule.Grant{Was: schedule.Ref{Level: level}})
		}
		if got := (dueCount{c.due, counted}).describes(d, counted.Add(c.age)); got != c.want {
			t.Errorf("%s: the count is reused: %v, want %v", c.name, got, c.want)
		}
	}
}
