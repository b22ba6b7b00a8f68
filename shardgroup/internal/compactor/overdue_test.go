package compactor

import (
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/crashes"
)

// A worker that is known to poll seldom is not overdue between its polls.
func TestReportIsOverdueAfterTheWorkersOwnInterval(t *testing.T) {
	for _, test := range []struct {
		interval, silent time.Duration
		losses           int
	}{
		{2 * time.Second, 5 * time.Second, 0}, {5 * time.Second, 7 * time.Second, 1},
		{10 * time.Second, 11 * time.Second, 0}, {10 * time.Second, 13 * time.Second, 1},
	} {
		var tracker crashes.Tracker
		now, poll := time.Now(), &metastorev1.PollCompactionJobsRequest{}
		response := &nodev1.PollCompactionResponse{Poll: &metastorev1.PollCompactionJobsResponse{
			Assignments: []*metastorev1.CompactionJobAssignment{{Name: "job", Token: 1}},
		}}
		for id := range uint64(2) {
			request := &nodev1.PollCompactionRequest{Poll: poll, Origin: &nodev1.WorkerPoll{Id: id + 1, Address: "worker:1"}}
			now = now.Add(test.interval)
			tracker.Arrived(request)
			tracker.Responded(request, response, now)
			poll.StatusUpdates = []*metastorev1.CompactionJobStatusUpdate{{Name: "job", Token: 1}}
		}
		if losses, _ := tracker.Losses(now.Add(test.silent)); len(losses) != test.losses {
			t.Errorf("%+v: the losses are %v", test, losses)
		}
	}
}
