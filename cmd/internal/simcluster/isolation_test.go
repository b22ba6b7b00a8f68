package simcluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (s *mirrorScene) wantIsolated(when string, want bool) {
	s.t.Helper()
	if groups, isolated := s.layout(s.skerry).GroupsOf(s.owner.name); isolated != want {
		s.t.Fatalf("%s: the tenant is in the groups %v of %v", when, groups, s.layout(s.skerry).GetGroups())
	}
	s.must(s.idle()) // This also checks that a reserved group has nothing else.
}

func TestIsolatedTenantKeepsItsGroup(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.tenant = s.owner
		s.random = rand.New(rand.NewPCG(1, 1))
		data := s.aged(time.Hour)
		s.put(s.skerry, s.write(3, data))
		try := func(request *nodev1.OperateRequest) error {
			response, err := s.skerry.operate(s.life, request)
			if request.DryRun && !strings.Contains(fmt.Sprint(response.GetSteps()), "is created for the tenant") {
				t.Errorf("the dry run does not name the new group: %v", response)
			}
			return err
		}
		removal := func(id uint64) *nodev1.OperateRequest {
			return &nodev1.OperateRequest{Action: &nodev1.OperateRequest_RemoveGroup{RemoveGroup: &nodev1.RemoveGroupAction{GroupId: id}}}
		}
		isolation := &nodev1.OperateRequest_IsolateTenant{IsolateTenant: s.owner.name}
		s.wantError(try(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_IsolateTenant{IsolateTenant: "unknown"}}), "has no data")
		s.must(try(&nodev1.OperateRequest{Action: isolation, DryRun: true}))
		if groups := s.layout(s.skerry).GetGroups(); len(groups) != 3 {
			t.Fatalf("a refusal or a dry run has changed the groups: %v", groups)
		}
		stop := &nodev1.OperateRequest_Rebalance{Rebalance: &nodev1.RebalanceAction{Action: nodev1.RebalanceAction_ACTION_STOP}}
		s.must(try(&nodev1.OperateRequest{Action: isolation}), try(&nodev1.OperateRequest{Action: stop}))
		s.must(s.isolate(s.life), s.isolate(s.life))
		s.wantIsolated("after an interruption", true)

		s.must(s.grow(s.life, 5), s.rebalance(s.life))
		s.wantIsolated("after scaling out", true)
		for range 2 {
			s.must(s.removeNode(s.life, clusterv1.NodeState_NODE_STATE_DECOMMISSIONING))
		}
		s.must(s.rebalance(s.life))
		time.Sleep(time.Minute)
		s.must(try(removal(2)))
		time.Sleep(3 * time.Minute)
		s.wantIsolated("after scaling in", true)
		s.wantError(try(removal(3)), "reserved for isolated tenants")
		move := &nodev1.MoveAction{RangeId: s.layout(s.skerry).Ranges[0].RangeId, GroupId: 4}
		s.wantError(try(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Move{Move: move}}), "isolate -undo "+s.owner.name)

		s.must(s.loseAndRestore(s.saved(s.skerry)))
		s.wantIsolated("after a restore", true)
		s.wantCopies("after a restore", 1, data...)
		activity, err := ask(s.life, s.skerry.admin.GetActivity, &nodev1.ActivityRequest{Tenants: 5})
		ofOwner := func(l *nodev1.TenantLoad) bool {
			return l.Tenant == s.owner.name && l.Isolated && l.Queries >= 2 && l.QueryBytes > 0
		}
		if !slices.ContainsFunc(activity.GetTenants().GetTenants(), ofOwner) {
			t.Errorf("the load is %v: %v", activity.GetTenants(), err)
		}
		s.must(try(removal(s.layout(s.skerry).ReservedFor(s.owner.name).GetGroupId())))
		time.Sleep(time.Minute)
		s.wantIsolated("after the undo", false)
		s.wantCopies("after the undo", 1, data...)
	})
}

func TestTenantMovesAlone(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.aged(time.Hour)
		s.put(s.skerry, s.write(3, data))
		move := func(tenant string, to uint64, dry bool) error {
			action := &nodev1.OperateRequest_MoveTenant{MoveTenant: &nodev1.MoveTenantAction{Tenant: tenant, GroupId: to}}
			response, err := s.skerry.operate(s.life, &nodev1.OperateRequest{Action: action, DryRun: dry})
			if dry && !strings.Contains(fmt.Sprint(response.GetSteps()), fmt.Sprintf("to group %d, while", to)) {
				t.Errorf("the dry run does not name the move: %v", response)
			}
			return err
		}
		places := func() (groups [][]uint64) {
			time.Sleep(time.Minute)
			for _, tenant := range append([]string{s.owner.name}, strings.Fields("p q r s t u v w")...) {
				own, _ := s.layout(s.skerry).GroupsOf(tenant)
				groups = append(groups, own)
			}
			return groups
		}
		want := places()
		check := func(when string) {
			if got := places(); !slices.EqualFunc(got, want, slices.Equal) {
				t.Fatalf("%s: the tenants are in %v, want %v", when, got, want)
			}
			s.wantCopies(when, 1, data...)
		}
		home := want[0][0]
		away := 2 + 3 - home
		s.wantError(move("unknown", away, false), "has no data")
		s.wantError(move(s.owner.name, 1, false), "the directory")
		s.wantError(move(s.owner.name, 99, false), "no group 99")
		s.must(move(s.owner.name, away, true), move(s.owner.name, home, false))
		check("after a dry run")
		s.must(move(s.owner.name, away, false), move(s.owner.name, away, false))
		s.wantError(move(s.owner.name, home, false), "has not ended")
		want[0][0] = away
		check("after the move")

		split := &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: s.layout(s.skerry).Ranges[0].RangeId}}
		response, err := s.skerry.operate(s.life, &nodev1.OperateRequest{Action: split})
		check("after a split")
		if want := fmt.Sprintf("new: range %d,", s.layout(s.skerry).Ranges[1].RangeId); !strings.Contains(fmt.Sprint(response), want) {
			t.Errorf("got %v, %v; want %s", response, err, want)
		}
	})
}
