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
		lines := strings.SplitAfter(text.String(), "\n")
		screen := strings.Join(lines[:min(len(lines), 24)], "")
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

func TestStatusIsShortWhileAllIsWell(t *testing.T) {
	response := &adminv1.CompactionStatusResponse{Levels: []*nodev1.LevelBacklog{{Level: 1}}, Merging: &nodev1.MergeStatus{}}
	for id := range uint64(4) {
		status := &nodev1.CompactionStatusResponse{Levels: response.Levels, Truncated: true}
		for range 100 {
			status.Keys = append(status.Keys, &nodev1.QueueKey{Level: 1, Tenant: "queued"})
			response.Merging.Tenants = append(response.Merging.Tenants, &nodev1.TenantMerging{Tenant: "merged"})
		}
		response.Groups = append(response.Groups, &adminv1.GroupCompaction{GroupId: id + 2, Status: status})
	}
	check := func(limit uint, rows int) {
		t.Helper()
		var out strings.Builder
		if err := writeCompactionStatus(&out, newCompactionView(response), response, limit); err != nil {
			t.Fatal(err)
		}
		text := out.String()
		queued, merged := strings.Count(text, "queued "), strings.Count(text, "\nmerged ")
		if queued != rows || merged != rows || !strings.Contains(text, "see more with") {
			t.Errorf("with limit %d, want %d rows in each table, and how to see more:\n%s", limit, rows, text)
		}
	}
	check(100, 10)
	check(101, 400)
	response.Groups[0].Status.Stalls = []*nodev1.Stall{{}}
	check(100, 400)
}
