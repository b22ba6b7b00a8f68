package simcluster

import (
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// wantRequest waits for some sweeps, has the model judge the tenant, and checks whether an approval is requested.
func (s scene) wantRequest(c *cluster, when string, want bool) {
	s.t.Helper()
	time.Sleep(4 * s.scale.sweep)
	s.judge(s.tenant)
	plans, err := ask(s.life, c.admin.PlanRetention, &adminv1.PlanRetentionRequest{ByTenant: true})
	s.must(err, groupErrors(plans.GetGroups()))
	requests := 0
	for _, g := range plans.GetGroups() {
		requests += len(g.GetPlan().GetQuestions())
	}
	if (requests > 0) != want {
		s.t.Fatalf("%s there are %d requests for approval", when, requests)
	}
}

func (s scene) restartAll(c *cluster) {
	s.must(c.whileDown(0, func(*machine) error { return nil }))
	s.awaitLeaders(c)
}

// This tests the invariant requests-stand.
func TestServiceDeletionCostsNoHistory(t *testing.T) {
	for service, stands := range map[string]bool{"service-0": false, "service-1": true} {
		t.Run(service, func(t *testing.T) {
			playSizes(t, func(s scene, c *cluster) {
				s.must(s.exceedUnapproved(s.life, s.tenant))
				s.wantRequest(c, "with a new limit", true)
				s.must(s.delete(s.life, target{tenant: s.tenant, service: service}))
				s.must(await(s.life, operationTimeout, func() error { return s.rewritten(s.life) }))
				s.wantRequest(c, "after the rewrites", stands)
				s.must(s.isolate(s.life))
				s.restartAll(c)
				s.wantRequest(c, "after a move and a restart", stands)
			})
		})
	}
}

// No sweep sees the tenants fit after the move or the restart, so only their earlier baselines permit the removals.
func TestBaselinesOutlastMovesAndRestarts(t *testing.T) {
	playSizes(t, func(s scene, c *cluster) {
		s.scale.sweep = 15 * time.Minute
		s.restartAll(c)
		limited := s.model.tenants[steadyTenants:]
		for _, t := range limited {
			s.cut(t)
		}
		for _, t := range limited {
			s.must(s.addLarge(s.life, t, time.Hour))
		}
		s.must(s.isolate(s.life))
		time.Sleep(time.Minute)
		s.restartAll(c)
		if s.withinLimit(s.life, s.tenant, 0) == nil {
			t.Fatal("a sweep has run already, so the test shows nothing")
		}
		time.Sleep(s.scale.sweep + time.Minute)
		for _, t := range limited {
			s.must(s.withinLimit(s.life, t, 0))
		}
	})
}
