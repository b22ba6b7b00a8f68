package raftlogv1

import (
	"google.golang.org/protobuf/encoding/protowire"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Fields on the way to blocks.
const (
	acceptTransfers  = 1
	transferBlocks   = 6
	decisionComplete = 4
	completionBlocks = 4
)

// DecodeTransfers is UnmarshalVT into a new message, whose blocks the decoder makes: that takes a
// tenth of the allocations.
func DecodeTransfers(data []byte, blocks *metastorev1.BlockDecoder) (*AcceptTransfers, error) {
	accept := &AcceptTransfers{}
	if decodeApart(data, accept, acceptTransfers, func(data []byte) bool {
		transfer := &OutgoingTransfer{}
		accept.Transfers = append(accept.Transfers, transfer)
		return decodeApart(data, transfer, transferBlocks, appendBlock(&transfer.Blocks, blocks))
	}) {
		return accept, nil
	}
	accept = &AcceptTransfers{}
	return accept, accept.UnmarshalVT(data)
}

// DecodeDecision is as DecodeTransfers.
func DecodeDecision(data []byte, blocks *metastorev1.BlockDecoder) (*CompactionDecision, error) {
	decision := &CompactionDecision{}
	if decodeApart(data, decision, decisionComplete, func(data []byte) bool {
		completion := &JobCompletion{}
		decision.Complete = append(decision.Complete, completion)
		return decodeApart(data, completion, completionBlocks, appendBlock(&completion.Blocks, blocks))
	}) {
		return decision, nil
	}
	decision = &CompactionDecision{}
	return decision, decision.UnmarshalVT(data)
}

func appendBlock(to *[]*metastorev1.BlockMeta, blocks *metastorev1.BlockDecoder) func([]byte) bool {
	return func(data []byte) bool {
		block, err := blocks.DecodeNew(data)
		*to = append(*to, block)
		return err == nil
	}
}

// decodeApart gives the messages in one field to a function, and all other fields to the message.
// It reports false at any fault: UnmarshalVT of the whole then decides, and words it.
func decodeApart(data []byte, message interface{ UnmarshalVT([]byte) error }, apart protowire.Number, take func([]byte) bool) bool {
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 || kind == protowire.StartGroupType {
			return false
		}
		field := data[:size]
		data = data[size:]
		if number != apart || kind != protowire.BytesType {
			if message.UnmarshalVT(field) != nil {
				return false
			}
			continue
		}
		_, _, tag := protowire.ConsumeTag(field)
		if inner, _ := protowire.ConsumeBytes(field[tag:]); !take(inner) {
			return false
		}
	}
	return true
}
