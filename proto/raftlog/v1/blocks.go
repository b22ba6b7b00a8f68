package raftlogv1

import (
	"github.com/skerrydb/skerry/proto/internal/apart"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Fields on the way to blocks.
const (
	acceptTransfers  = 1
	transferBlocks   = 6
	decisionComplete = 4
	completionBlocks = 4
	transferPacked   = 6
)

// DecodeTransfers is UnmarshalVT into a new message, whose blocks the decoder makes. They are valid
// until its Release.
func DecodeTransfers(data []byte, blocks *metastorev1.BlockDecoder) (*AcceptTransfers, error) {
	accept := &AcceptTransfers{}
	if apart.Decode(data, accept, acceptTransfers, func(data []byte) bool {
		transfer := &OutgoingTransfer{}
		accept.Transfers = append(accept.Transfers, transfer)
		return apart.Decode(data, transfer, transferBlocks, appendBlock(&transfer.Blocks, blocks))
	}) {
		return accept, nil
	}
	accept = &AcceptTransfers{}
	return accept, accept.UnmarshalVT(data)
}

// DecodeDecision is as DecodeTransfers.
func DecodeDecision(data []byte, blocks *metastorev1.BlockDecoder) (*CompactionDecision, error) {
	decision := &CompactionDecision{}
	if apart.Decode(data, decision, decisionComplete, func(data []byte) bool {
		completion := &JobCompletion{}
		decision.Complete = append(decision.Complete, completion)
		return apart.Decode(data, completion, completionBlocks, appendBlock(&completion.Blocks, blocks))
	}) {
		return decision, nil
	}
	decision = &CompactionDecision{}
	return decision, decision.UnmarshalVT(data)
}

func appendBlock(to *[]*metastorev1.BlockMeta, blocks *metastorev1.BlockDecoder) func([]byte) bool {
	return func(data []byte) bool {
		block, err := blocks.DecodeMore(data)
		*to = append(*to, block)
		return err == nil
	}
}

// DecodeUnpacked is UnmarshalVT into a new transfer that leaves the packed blocks out, and counts them.
func DecodeUnpacked(data []byte) (transfer *Transfer, packed int, err error) {
	transfer = &Transfer{}
	if apart.Decode(data, transfer, transferPacked, func([]byte) bool { packed++; return true }) {
		return transfer, packed, nil
	}
	transfer = &Transfer{}
	err = transfer.UnmarshalVT(data)
	packed, transfer.Packed = len(transfer.Packed), nil
	return transfer, packed, err
}
