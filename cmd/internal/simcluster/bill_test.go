package simcluster

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

func TestRequestsAreCountedByTenant(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(4, 1)
		s.queueJobs(1, 2)
		s.startWorker(8).work(2 * time.Minute)
		status, err := ask(s.life, s.cluster.admin.CompactionStatus, &adminv1.CompactionStatusRequest{ObjectsByTenant: true})
		s.must(err)
		parts := usage.ObjectsByTenant(status.GetGroups())
		if ratio := parts["queued-0"] / parts["queued-1"]; len(parts) != 4 || !(ratio > 2 && ratio < 4) {
			t.Errorf("the parts are %v, although the first tenant had three times the jobs", parts)
		}
	})
}
