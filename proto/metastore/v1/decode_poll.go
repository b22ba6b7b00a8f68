package metastorev1

import "github.com/skerrydb/skerry/proto/internal/apart"

// These are the numbers of the nested protobuf fields that lead from a poll request down to its blocks.
const (
	pollUpdates  = 1
	updateResult = 4
	resultBlocks = 2
)

// DecodePoll is like UnmarshalVT into an empty request, but decodes the blocks with DecodeBlock.
func DecodePoll(data []byte, request *PollCompactionJobsRequest) error {
	return decodePoll(data, request, DecodeBlock)
}

// DecodeSealedPoll is like DecodePoll, for a server that only forwards the new blocks. Most level-1 blocks are left sealed, which
// means that only their scalar fields and their tenant can be read. Encoding a sealed block still gives the complete block.
func DecodeSealedPoll(data []byte, request *PollCompactionJobsRequest) error {
	return decodePoll(data, request, func(data []byte) (*BlockMeta, error) {
		memory := new(blockMemory)
		if memory.seal(data) {
			return &memory.block, nil
		}
		memory.whole, memory.rest = string(data), nil
		return memory.decode(data)
	})
}

func decodePoll(data []byte, request *PollCompactionJobsRequest, decode func([]byte) (*BlockMeta, error)) error {
	if apart.Decode(data, request, pollUpdates, func(data []byte) bool {
		update := &CompactionJobStatusUpdate{}
		request.StatusUpdates = append(request.StatusUpdates, update)
		return apart.Decode(data, update, updateResult, func(data []byte) bool { return update.decodeResult(data, decode) })
	}) {
		return nil
	}
	request.Reset()
	return request.UnmarshalVT(data)
}

func (x *CompactionJobStatusUpdate) decodeResult(data []byte, decode func([]byte) (*BlockMeta, error)) bool {
	if x.CompactedBlocks == nil {
		x.CompactedBlocks = &CompactedBlocks{}
	}
	result := x.CompactedBlocks
	return apart.Decode(data, result, resultBlocks, func(data []byte) bool {
		block, err := decode(data)
		result.NewBlocks = append(result.NewBlocks, block)
		return err == nil
	})
}
