package compaction

import (
	"strings"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestStatusOfFortyGroupsStartsWithASummary(t *testing.T) {
	const now = int64(time.Hour)
	response := &adminv1.CompactionStatusResponse{}
	for level := range uint32(3) {
		response.Levels = append(response.Levels, &nodev1.LevelBacklog{Level: level, BlocksQueued: 400})
	}
	for id := range uint64(40) {
		levels := []*nodev1.LevelBacklog{{BlocksQueued: 10, DueSince: now - int64(time.Minute)}, {Level: 1}, {Level: 2}}
		status := &nodev1.CompactionStatusResponse{Now: now, Levels: levels}
		response.Groups = append(response.Groups, &adminv1.GroupCompaction{GroupId: id + 2, Status: status})
	}
	check := func(want string) {
		t.Helper()
		var text strings.Builder
		if err := writeCompactionStatus(&text, newCompactionView(response), response, 100); err != nil {
			t.Fatal(err)
		}
		screen := strings.Join(strings.SplitAfter(text.String(), "\n")[:24], "")
		if !strings.HasPrefix(screen, want) || strings.Count(screen, "\nall ") != 3 {
			t.Errorf("got:\n%s\nwant the totals of three levels after:\n%s", screen, want)
		}
	}
	check("compaction  running\ngroups      40 of 40 keep up\ntombstones ")

	for _, group := range response.Groups[10:25] {
		group.Status.Levels[0].DueSince = now - int64(10*time.Minute)
	}
	response.Groups[0].Status.Paused = true
	response.Groups[1] = &adminv1.GroupCompaction{GroupId: 3, Error: "no leader"}
	response.Groups[2].Status.Levels[1].BlocksReturned = 1
	response.Groups[3].Status.Stalls = []*nodev1.Stall{{Duty: nodev1.Stall_DUTY_COMPACTION}}
	check(`compaction  paused in group 2; resume with: skerry compaction resume
groups      21 of 40 keep up
            failed jobs: group 4
            late: groups 12, 13, 14, 15, 16, 17, 18, 19, 20, 21 and 5 more
            no answer: group 3
            paused: group 2
            stalled: group 5
tombstones `)
}
