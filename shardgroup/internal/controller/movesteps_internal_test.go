package controller

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
)

// blocked is a fake group that refuses all steps while it still has state left over from another move.
type blocked struct {
	peers.Node
	obstacle uint64
	told     []string
}

func (b *blocked) StepMove(_ context.Context, request *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	step := request.GetStep()
	b.told = append(b.told, fmt.Sprintf("%s %d of %d", strings.TrimPrefix(step.GetStep().String(), "STEP_"), step.GetOperationId(), step.GetBefore().GetRangeId()))
	if b.obstacle != 0 && b.obstacle != step.GetOperationId() {
		return &nodev1.StepMoveResponse{Refusal: "something is in the way", Outcome: &raftlogv1.MoveOutcome{
			Obstacle: b.obstacle, Move: &raftlogv1.Move{OperationId: b.obstacle, Before: &clusterv1.Range{RangeId: 77}},
		}}, nil
	}
	if step.GetStep() == raftlogv1.MoveStep_STEP_PURGE {
		b.obstacle = 0
	}
	return &nodev1.StepMoveResponse{}, nil
}

// The leftovers of an ended move are removed from a group, and nothing else is removed.
func TestLeftoversGo(t *testing.T) {
	move := func(id, from, to uint64, state clusterv1.Operation_State) *clusterv1.Operation {
		return &clusterv1.Operation{
			OperationId: id, Kind: clusterv1.Operation_KIND_MOVE, State: state, GroupId: from,
			Before: []*clusterv1.Range{{RangeId: 10 * id}}, After: []*clusterv1.Range{{GroupId: to}}, Kept: []*clusterv1.Range{{GroupId: from}},
		}
	}
	const (
		done   = clusterv1.Operation_STATE_DONE
		failed = clusterv1.Operation_STATE_FAILED
	)
	mine := move(9, 2, 3, clusterv1.Operation_STATE_MOVED)
	known := []*clusterv1.Operation{
		mine, move(8, 4, 3, clusterv1.Operation_STATE_RUNNING), move(7, 4, 3, clusterv1.Operation_STATE_GIVEN_UP),
		move(6, 4, 3, failed), move(5, 3, 4, done), move(4, 4, 3, done), move(3, 3, 4, failed),
	}
	picture := placement.Picture{
		Map: &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{NextOperationId: 10}, Groups: []*clusterv1.Group{{GroupId: 3}}},
		Nodes: map[string]placement.NodeView{"a": {Report: &nodev1.NodeReport{Replicas: []*nodev1.GroupReplica{{GroupId: 3,
			State: nodev1.ReplicaState_REPLICA_STATE_RUNNING}}}}},
	}
	for _, test := range []struct {
		name     string
		obstacle uint64
		want     string
	}{
		{"nothing", 0, "OWN 9 of 90"},
		{"given up, and over", 6, "OWN 9 of 90, LEAVE 6 of 60, PURGE 6 of 60, OWN 9 of 90"},
		{"moved away", 5, "OWN 9 of 90, LEAVE 5 of 50, PURGE 5 of 50, OWN 9 of 90"},
		{"forgotten", 2, "OWN 9 of 90, LEAVE 2 of 77, PURGE 2 of 77, OWN 9 of 90"},
		{"runs", 8, "OWN 9 of 90"},
		{"not tidy yet", 7, "OWN 9 of 90"},
		{"moved here", 4, "OWN 9 of 90"},
		{"stays here", 3, "OWN 9 of 90"},
		{"not known yet", 10, "OWN 9 of 90"},
	} {
		group := &blocked{obstacle: test.obstacle}
		m := &mover{
			operation: mine, ledger: newLedger(), aliveWithin: time.Second,
			look: func() (placement.Picture, []*clusterv1.Operation, error) { return picture, known, nil },
			node: func(string) (peers.Node, error) { return group, nil },
		}
		err := m.settle(t.Context())
		if got := strings.Join(group.told, ", "); got != test.want {
			t.Errorf("%s: %s\nwant %s", test.name, got, test.want)
		}
		if stuck := group.obstacle != 0; stuck != errors.Is(err, fault.ErrRefused) || m.ledger.isSettled(mine) == stuck {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}

func TestReplicasOfAGroup(t *testing.T) {
	view := func(id, leader uint64, heard int64, state nodev1.ReplicaState) placement.NodeView {
		return placement.NodeView{LastHeard: placement.Picture{}.Now.Add(time.Duration(heard)), Report: &nodev1.NodeReport{Replicas: []*nodev1.GroupReplica{
			{GroupId: 2, ReplicaId: id, LeaderReplicaId: leader, State: state},
		}}}
	}
	const runs = nodev1.ReplicaState_REPLICA_STATE_RUNNING
	p := placement.Picture{Now: placement.Picture{}.Now.Add(time.Minute), Nodes: map[string]placement.NodeView{
		"a": view(1, 3, int64(time.Minute), runs), "b": view(2, 3, int64(time.Minute), runs), "c": view(3, 3, int64(time.Minute), runs),
		"silent": view(4, 3, 0, runs), "starts": view(5, 3, int64(time.Minute), nodev1.ReplicaState_REPLICA_STATE_UNSPECIFIED),
	}}
	if got := strings.Join(replicasOf(p, 2, time.Second), " "); got != "c b a" {
		t.Errorf("got %s", got)
	}
	if got := replicasOf(p, 7, time.Second); len(got) != 0 {
		t.Errorf("another group has %v", got)
	}
}
