package shardgroup_test

import (
	"context"
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func (s *site) set(settings *clusterv1.Settings) {
	s.Helper()
	s.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{ChangeSettings: &raftlogv1.ChangeSettings{Settings: settings}}})
}

// streamGroups returns the number of groups that hold streams, or 0 while a rebalance runs.
func (s *site) streamGroups() int {
	state, groups := s.state(), map[uint64]bool{}
	for _, r := range state.GetMap().GetRanges() {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM && !state.GetRebalance().GetRebalance().Open() {
			groups[r.GetGroupId()] = true
		}
	}
	return len(groups)
}

// The cluster first recommends a rebalance, and then spreads its streams automatically while clients add, query and compact.
// Each query must find all data exactly once. A new leader of the directory continues the rebalance.
func TestStreamsSpreadByThemselves(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 3, 3)
	end, before := s.busy(), s.streamGroups()
	settings := &clusterv1.Settings{RebalanceAfter: int64(2 * time.Second), GroupAdds: 1}
	s.set(settings)
	await(t, "advice", func() bool { return s.state().GetRebalance().GetAdvisedMoves() > 0 })
	if begun := s.state().GetRebalance().GetRebalance(); begun != nil {
		t.Fatalf("nobody has asked for %v", begun)
	}
	settings.Rebalance = clusterv1.RebalanceMode_REBALANCE_MODE_AUTO
	s.set(settings)
	await(t, "a rebalance", func() bool { return s.state().GetRebalance().GetRebalance() != nil })
	s.moveLeader(clusterv1.DirectoryGroup)
	await(t, "more groups with streams", func() bool { return s.streamGroups() > before })
	s.set(&clusterv1.Settings{})
	await(t, "the end of all operations", func() bool {
		state := s.state()
		for _, op := range state.GetOperations() {
			if !op.Ended() {
				return false
			}
		}
		return !state.GetRebalance().GetRebalance().Open()
	})
	end()
}

// Each block is counted once, however many replicas have it. When a range moves, its measured load moves with it.
func TestLoadFollowsRanges(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 3, 2)
	for serial := range 30 {
		s.add(serial)
	}
	await(t, "a query", func() bool { return s.check(t.Context(), siteTenants[0]) })
	for _, to := range []uint64{3, 2} {
		for _, r := range s.ranges().Proto().GetRanges() {
			if r.GetGroupId() != to {
				s.ended(s.move(r, to), clusterv1.Operation_STATE_DONE)
			}
		}
		var groups []*nodev1.GroupLoad
		await(t, "a plan that counts all blocks", func() bool {
			groups = ask(s, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.PlanRebalanceResponse, error) {
				return node.PlanRebalance(ctx, &nodev1.PlanRebalanceRequest{})
			}).GetPlan().GetGroups()
			return groups != nil && groups[to-2].GetBefore().GetBlocks() == 30
		})
		if has, other := groups[to-2].GetBefore(), groups[3-to].GetBefore(); has.GetAdds() == 0 ||
			has.GetQuerySeconds() == 0 || other.Processors() > 0 || other.GetBytes() > 0 {
			t.Errorf("all ranges are in group %d: %v", to, groups)
		}
	}
}

// A request to create and fill a group is refused if there are too few nodes for its replicas.
func TestNoFillWithoutNodes(t *testing.T) {
	t.Parallel()
	f := newCrew(t)
	f.found("a", "b", "c")
	f.awaitVoters(3)
	f.setState(f.node("c").ID(), clusterv1.NodeState_NODE_STATE_DRAINING)
	groups := len(f.state().GetMap().GetGroups())
	_, err := f.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: 1,
		Fill: &clusterv1.RebalanceGoal{}}}})
	if err == nil || !strings.Contains(err.Error(), "1 of the 3 voters") || len(f.state().GetMap().GetGroups()) != groups {
		t.Errorf("got %v", err)
	}
}
