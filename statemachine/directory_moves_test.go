package statemachine_test

import (
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func move(id, epoch, group uint64) *raftlogv1.StartMove {
	return &raftlogv1.StartMove{RangeId: id, Epoch: epoch, GroupId: group}
}

func decide(id uint64, err string) *raftlogv1.DecideMove {
	return &raftlogv1.DecideMove{OperationId: id, Error: err}
}

func endMove(id uint64) *raftlogv1.EndMove { return &raftlogv1.EndMove{OperationId: id} }

func pause(id uint64, paused bool) *raftlogv1.PauseMove {
	return &raftlogv1.PauseMove{OperationId: id, Paused: paused}
}

func (d *directoryReplica) wantRanges(want string) {
	d.t.Helper()
	if got := rangeText(d.directory().Map.Ranges); got != want {
		d.t.Errorf("ranges %s\nwant   %s", got, want)
	}
}

func TestMoveRange(t *testing.T) {
	d := newDirectory(t)
	d.run([]changeStep{
		{1, &raftlogv1.CreateGroup{NodeIds: []string{"a"}}, "OK v2 g4", ""},
		{2, move(9, 1, 3), "CONFLICT v2", "there is no range 9"},
		{2, move(1, 2, 3), "CONFLICT v2", "range 1 is at epoch 1, not 2"},
		{2, move(1, 1, 9), "CONFLICT v2", "there is no group 9"},
		{2, move(1, 1, 1), "CONFLICT v2", "group 1 is the directory"},
		{2, move(1, 1, 2), "CONFLICT v2", "range 1 is in group 2 already"},
		{2, move(1, 1, 4), "CONFLICT v2", "group 4 is creating and cannot accept ranges: choose an active group"},
		{2, move(1, 1, 3), "OK v3 g2 op1", ""},
		{2, move(1, 1, 3), "ALREADY v3 g2 op1", ""},
		{3, move(1, 1, 3), "CONFLICT v3", "range 1 is in operation 1"},
		{3, split(1, 1, 5), "CONFLICT v3", "range 1 is in operation 1"},
		{0, finish(1, ""), "CONFLICT v3", "operation 1 is a move"},
		{0, endMove(1), "CONFLICT v3", "operation 1 has no outcome yet"},
		{0, decide(7, ""), "CONFLICT v3", "operation 7 is not known"},
		{0, pause(1, false), "ALREADY v3 g2 op1", ""},
		{0, pause(1, true), "OK v4 g2 op1", ""},
		{0, pause(1, true), "ALREADY v4 g2 op1", ""},
	})
	d.wantRanges("1:0-8 g2 e1 o1, 2:8-0 g3 e1 o0, 3:0-0 g2 e1 o0")
	if op := d.directory().Operations[0]; op.Kind != clusterv1.Operation_KIND_MOVE || op.GroupId != 2 || !op.Paused || rangeText(op.Before) != "1:0-8 g2 e1 o0" ||
		rangeText(op.After) != "4:0-8 g3 e2 o0" || rangeText(op.Kept) != "5:0-8 g2 e2 o0" {
		t.Errorf("operation 1 is %v", op)
	}
	d.run([]changeStep{
		// The outcome of a move can be recorded while the move is paused, because the copying may have finished before the pause.
		{0, decide(1, ""), "OK v5 g2 op1", ""},
		{0, decide(1, ""), "ALREADY v5 g2 op1", ""},
		{0, decide(1, "no"), "CONFLICT v5", "group 3 owns the range; move the range back instead"},
		{0, pause(1, true), "CONFLICT v5", "group 3 owns the range; move the range back instead"},
		{3, merge(4, 2, 2, 1), "CONFLICT v5", "range 4 is in operation 1"},
	})
	d.wantRanges("4:0-8 g3 e2 o1, 2:8-0 g3 e1 o0, 3:0-0 g2 e1 o0")
	d.run([]changeStep{
		{0, endMove(1), "OK v6 g2 op1", ""},
		{0, endMove(1), "ALREADY v6 g2 op1", ""},
		{0, decide(1, ""), "ALREADY v6 g2 op1", ""},
		{0, decide(1, "no"), "CONFLICT v6", "move the range back instead"},
		{2, move(1, 1, 3), "ALREADY v6 g2 op1", ""}, // late repeat
		{4, move(1, 1, 3), "CONFLICT v6", "there is no range 1"},
	})
	d.wantRanges("4:0-8 g3 e2 o0, 2:8-0 g3 e1 o0, 3:0-0 g2 e1 o0")
	if op := d.directory().Operations[0]; op.State != clusterv1.Operation_STATE_DONE || op.Paused || op.Error != "" {
		t.Errorf("operation 1 is %v", op)
	}
}

func TestMoveIsGivenUp(t *testing.T) {
	d := newDirectory(t)
	d.run([]changeStep{
		{1, move(3, 1, 3), "OK v2 g2 op1", ""},
		{0, decide(1, "cancelled"), "OK v3 g2 op1", ""},
		{0, decide(1, "in other words"), "ALREADY v3 g2 op1", ""},
		{0, decide(1, ""), "CONFLICT v3", "the range stays in group 2; start another move instead"},
		{0, pause(1, true), "CONFLICT v3", "the range stays in group 2"},
	})
	d.wantRanges("1:0-8 g2 e1 o0, 2:8-0 g3 e1 o0, 5:0-0 g2 e2 o1")
	d.run([]changeStep{
		{0, endMove(1), "OK v4 g2 op1", ""},
		{0, decide(1, "again"), "ALREADY v4 g2 op1", ""},
		{0, decide(1, ""), "CONFLICT v4", "the range stays in group 2"},
		{2, split(5, 2, 7), "OK v5 g2 op2", ""},
		{0, decide(2, ""), "CONFLICT v5", "operation 2 is not a move"},
		{0, endMove(2), "CONFLICT v5", "operation 2 is not a move"},
		{0, pause(2, true), "CONFLICT v5", "operation 2 is not a move"},
	})
	if op := d.directory().Operations[1]; op.State != clusterv1.Operation_STATE_FAILED || op.Error != "cancelled" {
		t.Errorf("operation 1 is %v", op)
	}
}

func TestMovesWaitForTheirFormat(t *testing.T) {
	d := newDirectoryWith(t, clusterv1.ThirdFormat)
	d.run([]changeStep{
		{1, move(1, 1, 3), "CONFLICT v1", "run skerry upgrade finalize"},
		{0, decide(1, ""), "CONFLICT v1", "run skerry upgrade finalize"},
		{0, endMove(1), "CONFLICT v1", "run skerry upgrade finalize"},
		{0, pause(1, true), "CONFLICT v1", "run skerry upgrade finalize"},
	})
	c := changeCommand(0, move(1, 1, 3))
	c.RequestId = nil
	if got := word(t, newDirectory(t).apply(c)); !strings.HasPrefix(got, "INVALID") || !strings.Contains(got, "request id") {
		t.Errorf("without a request id: %s", got)
	}
}
