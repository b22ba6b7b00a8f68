package simcluster

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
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

// This tests the invariant limits-outlast-leaders. The limit must also end as it would have under one leader.
func TestLimitOutlastsLeaders(t *testing.T) {
	slowtest.Skip(t)
	for _, byOperator := range []bool{false, true} {
		playCrashes(t, func(s *crashScene) {
			s.queueJobs(16, 5)
			w := s.startWorker(16)
			for n := range 2 {
				w.poll()
				w = atOnce(w, n)
			}
			w.fill(5 * pollInterval) // The leases expire.
			for n := range 2 {
				s.changeLeaders()
				if held := w.fill(2 * pollInterval); held != 4 {
					t.Fatalf("after %d changes of leader the worker holds %d jobs", n+1, held)
				}
			}
			s.wantAdvice("job-concurrency to 4")
			if byOperator {
				request := &adminv1.ControlCompactionRequest{Action: nodev1.ControlCompactionRequest_ACTION_RETRY_ALL}
				_, err := ask(s.life, s.cluster.admin.ControlCompaction, request)
				s.must(err)
				w.poll()
			} else {
				w.work(2 * time.Minute)
				w.fill(5 * time.Minute)
			}
			s.changeLeaders()
			s.wantAdvice("")
		})
	}
}
