package raft

import (
	dbsm "github.com/lni/dragonboat/v4/statemachine"
	"google.golang.org/protobuf/encoding/protowire"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// commandLabel returns Pyroscope's number for the most expensive command among the entries: 1 for adds, 3 for compaction, 4 for
// retention, and 0 for commands that Pyroscope does not have. Only the first command of each entry is considered.
func commandLabel(entries []dbsm.Entry) string {
	const entryCommands, commandKind = 3, 1
	label := "0"
	for i := range entries {
		command, _ := protowire.ConsumeBytes(firstField(entries[i].Cmd, entryCommands))
		switch kind, _ := protowire.ConsumeVarint(firstField(command, commandKind)); raftlogv1.Kind(kind) {
		case raftlogv1.Kind_KIND_ADD_BLOCK, raftlogv1.Kind_KIND_ADD_TENANT_BLOCK:
			label = max(label, "1")
		case raftlogv1.Kind_KIND_DECIDE_COMPACTION, raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION, raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION,
			raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION, raftlogv1.Kind_KIND_DECIDE_FILTERED_COMPACTION,
			raftlogv1.Kind_KIND_DECIDE_LISTED_COMPACTION,
			raftlogv1.Kind_KIND_ACCEPT_TRANSFERS, raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS, raftlogv1.Kind_KIND_ACK_TRANSFERS,
			raftlogv1.Kind_KIND_ACCEPT_PAGED_TRANSFERS:
			label = max(label, "3")
		case raftlogv1.Kind_KIND_DECIDE_RETENTION, raftlogv1.Kind_KIND_SWEEP_RETENTION, raftlogv1.Kind_KIND_SWEEP_BLOCKS,
			raftlogv1.Kind_KIND_SWEEP_ORPHANS:
			label = max(label, "4")
		}
	}
	return label
}

// firstField returns the rest of an encoded message, starting at the value of the given field. It returns nil if the field is
// absent.
func firstField(message []byte, field protowire.Number) []byte {
	for {
		number, _, size := protowire.ConsumeField(message)
		switch {
		case size < 0:
			return nil
		case number == field:
			return message[protowire.SizeTag(field):]
		}
		message = message[size:]
	}
}
