package simcluster

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (s *crashScene) changeLeaders() {
	state, err := s.cluster.state(s.life)
	s.must(err)
	for _, group := range state.GetMap().GetGroups() {
		if id := group.GetGroupId(); id != clusterv1.DirectoryGroup {
			action := &nodev1.OperateRequest_TransferLeader{TransferLeader: &nodev1.TransferLeaderAction{GroupId: id}}
			_, err := s.cluster.operate(s.life, &nodev1.OperateRequest{Action: action})
			s.must(err)
		}
	}
	time.Sleep(2 * pollInterval)
}

// A job's failures are replicated, so a new leader gives it no more company than the old one would.
func TestSuspectsOutlastLeaders(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 16)
		w := s.startWorker(16)
		for n := range 2 {
			if held := w.fill(6 * pollInterval); held != 16 {
				t.Fatalf("in attempt %d the worker holds %d jobs", n+1, held)
			}
			w = atOnce(w, n)
		}
		s.changeLeaders()
		if held := w.fill(4 * pollInterval); held != 4 {
			t.Errorf("after a change of leader the worker holds %d suspects", held)
		}
	})
}
