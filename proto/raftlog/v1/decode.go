package raftlogv1

import (
	"google.golang.org/protobuf/encoding/protowire"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// These are the field numbers of Entry and Command.
const (
	entryProposedAt  = 1
	entryLeaderEpoch = 2
	entryCommands    = 3

	commandKind      = 1
	commandRequestID = 2
	commandRange     = 3
	commandPayload   = 4
)

// DecodeEntry is like UnmarshalVT into a new entry, but the request ids and payloads share memory with the input. That saves copying
// nearly the whole entry.
func DecodeEntry(data []byte) (*Entry, error) {
	if entry := decodeEntry(data); entry != nil {
		return entry, nil
	}
	// Rare case: the data is malformed, or encoded in an unusual way.
	entry := &Entry{}
	return entry, entry.UnmarshalVT(data)
}

// decodeEntry is the fast path. It returns nil if the data must be decoded by UnmarshalVT instead.
func decodeEntry(data []byte) *Entry {
	entry := &Entry{}
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeTag(data)
		if size < 0 {
			return nil
		}
		data = data[size:]
		switch {
		case number == entryProposedAt && kind == protowire.Fixed64Type:
			entry.ProposedAt, size = protowire.ConsumeFixed64(data)
		case number == entryLeaderEpoch && kind == protowire.VarintType:
			entry.LeaderEpoch, size = protowire.ConsumeVarint(data)
		case number == entryCommands && kind == protowire.BytesType:
			var encoded []byte
			encoded, size = protowire.ConsumeBytes(data)
			command := decodeCommand(encoded)
			if command == nil {
				return nil
			}
			entry.Commands = append(entry.Commands, command)
		default:
			return nil
		}
		if size < 0 {
			return nil
		}
		data = data[size:]
	}
	return entry
}

func decodeCommand(data []byte) *Command {
	command := &Command{}
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeTag(data)
		if size < 0 {
			return nil
		}
		data = data[size:]
		switch {
		case number == commandKind && kind == protowire.VarintType:
			var value uint64
			value, size = protowire.ConsumeVarint(data)
			command.Kind = Kind(value)
		case number == commandRequestID && kind == protowire.BytesType:
			command.RequestId, size = protowire.ConsumeBytes(data)
		case number == commandRange && kind == protowire.BytesType && command.Range == nil:
			var field []byte
			field, size = protowire.ConsumeBytes(data)
			command.Range = &clusterv1.RangeRef{}
			if command.Range.UnmarshalVT(field) != nil {
				return nil
			}
		case number == commandPayload && kind == protowire.BytesType:
			command.Payload, size = protowire.ConsumeBytes(data)
		default:
			return nil
		}
		if size < 0 {
			return nil
		}
		data = data[size:]
	}
	return command
}
