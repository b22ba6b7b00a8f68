package raft

import (
	"testing"

	dbsm "github.com/lni/dragonboat/v4/statemachine"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func TestCommandLabel(t *testing.T) {
	const add = raftlogv1.Kind_KIND_ADD_BLOCK
	for want, kinds := range map[string][]raftlogv1.Kind{
		"0": {raftlogv1.Kind_KIND_CLAIM_LEADERSHIP},
		"1": {add, raftlogv1.Kind_KIND_MOVE_RANGE},
		"3": {add, raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION, add},
		"4": {raftlogv1.Kind_KIND_SWEEP_RETENTION},
	} {
		entries := []dbsm.Entry{{}, {Cmd: []byte{0x1a, 0x7f}}}
		for _, kind := range kinds {
			encoded, err := (&raftlogv1.Entry{ProposedAt: 1, LeaderEpoch: 2, Commands: []*raftlogv1.Command{{Kind: kind, Payload: []byte("x")}}}).MarshalVT()
			if err != nil {
				t.Fatal(err)
			}
			entries = append(entries, dbsm.Entry{Cmd: encoded})
		}
		if got := commandLabel(entries); got != want {
			t.Errorf("%v: %s, want %s", kinds, got, want)
		}
	}
}
