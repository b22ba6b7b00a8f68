package raftlogv1

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skerrydb/skerry/proto/internal/apart"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are the numbers of the nested protobuf fields that lead from a command down to its blocks.
const (
	acceptTransfers  = 1
	transferBlocks   = 6
	decisionComplete = 4
	completionBlocks = 4
	transferPacked   = 6
)

// These are field numbers of Transfer.
const transferPrevious, transferIDs, transferBytes = 1, 2, 4

// DecodeTransfers is like UnmarshalVT into a new message, but decodes blocks with the given decoder. The blocks are valid until the
// decoder's Release method is called.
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

// DecodeDecision is like DecodeTransfers, for a CompactionDecision.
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

// DecodeUnpacked decodes a transfer, but skips the encoded blocks in its Packed field. It returns the number of blocks that it skipped.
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

// DecodeSharing decodes a transfer without copying the encoded blocks in its Packed field. These blocks share memory with the input.
func DecodeSharing(data []byte) (*Transfer, error) {
	transfer := &Transfer{}
	if apart.Decode(data, transfer, transferPacked, func(block []byte) bool {
		transfer.Packed = append(transfer.Packed, block[:len(block):len(block)])
		return true
	}) {
		return transfer, nil
	}
	transfer = &Transfer{}
	return transfer, transfer.UnmarshalVT(data)
}

// TransferSummary holds the fields of a transfer that are needed to acknowledge it.
type TransferSummary struct{ Previous, Blocks, Bytes uint64 }

// SummarizeTransfer reads an encoded Transfer without allocating.
func SummarizeTransfer(data []byte) (sum TransferSummary, err error) {
	for len(data) > 0 {
		number, kind, tag := protowire.ConsumeTag(data)
		if tag < 0 {
			return sum, protowire.ParseError(tag)
		}
		size := protowire.ConsumeFieldValue(number, kind, data[tag:])
		if size < 0 {
			return sum, protowire.ParseError(size)
		}
		switch number {
		case transferPrevious:
			sum.Previous, _ = protowire.ConsumeVarint(data[tag:])
		case transferIDs:
			sum.Blocks++
		case transferBytes:
			sum.Bytes, _ = protowire.ConsumeVarint(data[tag:])
		}
		data = data[tag+size:]
	}
	return sum, nil
}
