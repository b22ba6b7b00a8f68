package statemachine_test

import (
	"slices"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// rebalances applies valid and invalid rebalance changes to a directory, and returns its log.
func rebalances(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	const (
		running, paused = clusterv1.Rebalance_STATE_RUNNING, clusterv1.Rebalance_STATE_PAUSED
		done, stopped   = clusterv1.Rebalance_STATE_DONE, clusterv1.Rebalance_STATE_STOPPED
	)
	plan := func(to uint64) []*clusterv1.PlannedMove {
		return []*clusterv1.PlannedMove{{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Hi: 9, FromGroup: 2, ToGroup: to}}
	}
	steer := func(id uint32, state clusterv1.Rebalance_State, moves ...*clusterv1.PlannedMove) *raftlogv1.SteerRebalance {
		return &raftlogv1.SteerRebalance{Id: id, State: state, Moves: moves}
	}
	d := newDirectoryWith(t, formats[0])
	d.run([]changeStep{
		{1, steer(1, paused), "CONFLICT", "not the most recent rebalance"},
		{2, &clusterv1.Rebalance{Id: 2}, "CONFLICT", "the next rebalance must have id 1"},
		{3, &clusterv1.Rebalance{Id: 1, Moves: plan(2)}, "INVALID", "from one group to another"},
		{4, &clusterv1.Rebalance{Id: 1, Moves: slices.Repeat(plan(3), 257)}, "INVALID", "up to 256"},
		{5, &clusterv1.Rebalance{Id: 1, Moves: plan(3)}, "OK", "v"},
		{5, &clusterv1.Rebalance{Id: 1, Moves: plan(3)}, "ALREADY", "v"},
		{6, &clusterv1.Rebalance{Id: 2}, "CONFLICT", "rebalance 1 has not ended"},
		{7, steer(1, 9), "INVALID", "running, paused"},
		{8, steer(1, paused), "OK", "v"},
		{9, steer(1, paused), "ALREADY", "v"},
		{10, steer(1, stopped), "OK", "v"},
		{11, steer(1, running), "CONFLICT", "has ended"},
		{12, &clusterv1.Rebalance{Id: 2, Goal: &clusterv1.RebalanceGoal{Fill: true}}, "OK", "v"},
		{13, steer(1, stopped), "CONFLICT", "not the most recent rebalance"},
		{14, steer(2, running, plan(3)...), "OK", "v"},
		{15, steer(2, running, plan(4)...), "ALREADY", "v"},
		{17, &raftlogv1.SteerRebalance{Id: 2, State: running, MovesAtOnce: 3}, "OK", "v"},
		{18, &raftlogv1.SteerRebalance{Id: 2, State: running, MovesAtOnce: 3}, "ALREADY", "v"},
		{16, steer(2, done), "OK", "v"},
		{5, &clusterv1.Rebalance{Id: 1, Moves: plan(3)}, "CONFLICT", "the next rebalance must have id 3"},
	})
	if r := d.directory().Rebalance; r.GetId() != 2 || r.GetState() != done || r.GetMovesAtOnce() != 3 || r.GetMoves()[0].GetToGroup() != 3 {
		t.Errorf("the directory has %v", r)
	}
	return d.recorded
}

func TestRebalancesAreRecorded(t *testing.T) {
	rebalances(t, newest...)
	newDirectoryWith(t, clusterv1.FourthFormat).run([]changeStep{
		{1, &clusterv1.Rebalance{Id: 1}, "CONFLICT", "needs data format 5"},
		{2, &raftlogv1.SteerRebalance{Id: 1}, "CONFLICT", "needs data format 5"},
	})
}
