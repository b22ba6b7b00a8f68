package controller

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Operators see the progress of moves and the reason for any wait. The directory's own records are not modified.
func TestProgressIsTold(t *testing.T) {
	l := newLedger()
	op := func(id uint64, state clusterv1.Operation_State) *clusterv1.Operation {
		return &clusterv1.Operation{OperationId: id, Kind: clusterv1.Operation_KIND_MOVE, State: state}
	}
	const running = clusterv1.Operation_STATE_RUNNING
	split, queued, copying, failing, paused := &clusterv1.Operation{OperationId: 1, State: running}, op(2, running), op(3, running), op(4, running), op(5, running)
	moved, tidying, ended := op(6, clusterv1.Operation_STATE_MOVED), op(7, clusterv1.Operation_STATE_GIVEN_UP), op(8, clusterv1.Operation_STATE_DONE)
	paused.Paused = true
	for _, told := range []*clusterv1.Operation{copying, failing, paused, ended} {
		l.hear(told, &clusterv1.MoveProgress{Phase: "copying", Rows: 7})
	}
	l.settle(tidying)
	if !l.took(failing, errors.New("no leader")) || l.took(failing, errors.New("no disk")) || l.took(copying, nil) || !l.took(paused, errors.New("no leader")) {
		t.Error("only the first failure is one")
	}
	all := []*clusterv1.Operation{split, queued, copying, failing, paused, moved, tidying, ended}
	records := make([]*clusterv1.Operation, len(all))
	for i, record := range all {
		records[i] = proto.CloneOf(record)
	}
	for i, want := range []*clusterv1.MoveProgress{
		nil, {Phase: "waiting for its turn"}, {Phase: "copying", Rows: 7}, {Phase: "copying", Rows: 7, Waits: "no disk"},
		{Phase: "copying", Rows: 7, Waits: "paused"},
		{Phase: "handing over"}, {Phase: "removing the unused copy of the range"}, nil,
	} {
		if got := l.withProgress(all)[i]; !proto.Equal(got.GetProgress(), want) {
			t.Errorf("operation %d: %v, want %v", got.GetOperationId(), got.GetProgress(), want)
		}
		if !proto.Equal(all[i], records[i]) {
			t.Errorf("the record has changed: %v", all[i])
		}
	}
	l.keep(all)
	if len(l.moves) != 4 || l.moves[8] != nil {
		t.Errorf("kept: %v", l.moves)
	}
}
