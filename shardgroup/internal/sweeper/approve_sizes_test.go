package sweeper

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func TestPlanApprovesOnlyWhatItShowed(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1000)
	g.config.Periods.DefaultBytes = 1200
	leader := &groupSweeper{}
	leader.remember("all", "", g.planSizes())
	leader.remember("one", "b", g.planSizes())
	for range 20 {
		g.add("a", 3, 5*retention.PartitionDuration, 0)
		g.add("new", 3, 5*retention.PartitionDuration, 0)
	}
	approve := func(id string) string {
		all := g.planSizes()
		approvals, err := leader.approvals(&nodev1.ApproveRetentionRequest{PlanId: id}, all)
		if err != nil {
			return err.Error()
		}
		tenants, err := all.restrict(approvals)
		var removals []string
		for _, tenant := range tenants {
			removals = append(removals, fmt.Sprint(tenant, len(all.plans[tenant].Remove)))
		}
		return fmt.Sprint(removals, err)
	}
	want := func(id, text string) {
		t.Helper()
		if got := approve(id); !strings.Contains(got, text) {
			t.Errorf("plan %s: got %s, want %s", id, got, text)
		}
	}
	want("all", "[a10 b8] <nil>")
	want("one", "[b8] <nil>")
	want("other", "does not know this plan")

	g.config.Periods.DefaultBytes = 100
	want("all", `[] bad request: the size limit of tenant "b" is 100 bytes, not 1200`)

	leader.shown[0].at = leader.shown[0].at.Add(-shownFor)
	want("all", "does not know this plan")
	for i := range shownMax {
		leader.remember(fmt.Sprint(i), "", g.planSizes())
	}
	if len(leader.shown) != shownMax || slices.ContainsFunc(leader.shown, func(p shownPlan) bool { return p.id == "one" }) {
		t.Errorf("the leader remembers %d plans", len(leader.shown))
	}
}

func TestPlanNeedsAShortID(t *testing.T) {
	leader := &groupSweeper{}
	for _, id := range []string{"", strings.Repeat("x", planIDBytesMax+1)} {
		if leader.remember(id, "", sizePlans{}) || len(leader.shown) > 0 {
			t.Errorf("the id %q was accepted", id)
		}
	}
}

func TestLongestIDIsAccepted(t *testing.T) {
	if !new(groupSweeper).remember(strings.Repeat("x", planIDBytesMax), "", sizePlans{}) {
		t.Error("the id was refused")
	}
}

// The plan has not shown this removal as a request, so its id must not approve what an import adds to it.
func TestPlanRemembersOnlyRequests(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1900)
	leader, all := &groupSweeper{}, g.planSizes()
	if leader.remember("plan", "", all); len(all.plans["a"].Remove) != 1 || len(leader.shown[0].approvals) > 0 {
		t.Errorf("of the plans %v, the leader remembers %v", all.plans, leader.shown)
	}
}

func TestApprovalEndsAtItsCutoff(t *testing.T) {
	g, _ := limitedGroup(t, 20, 1000)
	const partition = planner.Time(retention.PartitionDuration)
	end := g.planSizes().plans["a"].Until
	for _, c := range []struct {
		until, shown planner.Time
		removed      int
	}{{end + partition, end, 10}, {end - partition, end - partition, 9}, {end - 10*partition, end, 0}} {
		all := g.planSizes()
		request := &nodev1.ApproveRetentionRequest{SizeLimit: 1000, Approval: &raftlogv1.RetentionApproval{Tenant: "a", Until: int64(c.until)}}
		approvals, err := new(groupSweeper).approvals(request, all)
		if err != nil {
			t.Fatal(err)
		}
		tenants, err := all.restrict(approvals)
		if len(tenants) != min(c.removed, 1) || err != nil {
			t.Errorf("%+v: approved for %v: %v", c, tenants, err)
		}
		if plan := all.plans["a"]; c.removed > 0 && (len(plan.Remove) != c.removed || plan.Until != c.shown) {
			t.Errorf("%+v: the plan is %v", c, plan)
		}
	}
}
