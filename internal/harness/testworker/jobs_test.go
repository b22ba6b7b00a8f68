package testworker_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// grant returns a response that assigns jobs with the given tokens, and has the plans of the named ones.
func grant(tokens map[string]uint64, plans ...string) *metastorev1.PollCompactionJobsResponse {
	response := &metastorev1.PollCompactionJobsResponse{}
	for name, token := range tokens {
		response.Assignments = append(response.Assignments, &metastorev1.CompactionJobAssignment{Name: name, Token: token})
	}
	for _, name := range plans {
		response.CompactionJobs = append(response.CompactionJobs, &metastorev1.CompactionJob{Name: name})
	}
	return response
}

func names[S any](jobs []*testworker.Job[S]) (all []string) {
	for _, job := range jobs {
		all = append(all, job.Name)
	}
	slices.Sort(all)
	return all
}

func TestPolls(t *testing.T) {
	jobs := testworker.Jobs[int]{}
	wantPoll := func(slots int, want string) {
		t.Helper()
		request := jobs.Poll(slots)
		got := fmt.Sprint(request.JobCapacity, " free")
		for _, update := range request.StatusUpdates {
			got += fmt.Sprintf(", %s %d", update.Name, update.Token)
			if update.Status == metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS && update.CompactedBlocks != nil {
				got += " done"
			}
		}
		if got != want {
			t.Errorf("poll: %s, want %s", got, want)
		}
	}
	wantFollow := func(response *metastorev1.PollCompactionJobsResponse, want string) {
		t.Helper()
		granted, dropped := jobs.Follow(response)
		if got := fmt.Sprint(names(granted), names(dropped)); got != want {
			t.Errorf("granted and dropped: %s, want %s", got, want)
		}
	}
	wantPoll(4, "4 free")
	wantFollow(grant(map[string]uint64{"a": 1, "b": 2, "c": 3}, "a", "b", "c", "unassigned"), "[a b c] []")
	wantPoll(2, "0 free, a 1, b 2, c 3")
	jobs["a"].Succeed(nil)
	jobs["a"].State, jobs["b"].State = 7, 7
	wantPoll(4, "2 free, a 1 done, b 2, c 3")

	// The finished job starts anew, and the running one continues with its new token.
	wantFollow(grant(map[string]uint64{"a": 4, "b": 5}, "a", "b"), "[a b] [a c]")
	wantPoll(4, "2 free, a 4, b 5")
	if jobs["a"].State != 0 || jobs["b"].State != 7 {
		t.Errorf("the states are %d and %d, want 0 and 7", jobs["a"].State, jobs["b"].State)
	}
}
