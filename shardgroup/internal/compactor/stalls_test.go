package compactor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func TestFailuresInDifferentQueuesStallTheirLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, level := &progress{}, levelLane(1)
		p.reset()
		p.lanes[level] = lane{work: work{oldest: "job"}, since: time.Now()}
		note := func(tenant string, o outcome) {
			p.note(schedule.Ref{Name: metastorev1.JobName(nil, tenant, 1, 1), Level: 1}, o)
		}
		for _, tenant := range []string{"a", "b", "c"} {
			note(tenant, failed)
		}
		time.Sleep(failingTime)
		if p.lanes[level].stall(level) == nil {
			t.Error("three failures are no stall")
		}
		note("d", succeeded)
		if stall := p.lanes[level].stall(level); stall != nil {
			t.Errorf("after a success: %v", stall)
		}
	})
}
