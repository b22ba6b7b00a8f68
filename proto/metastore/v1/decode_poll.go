package metastorev1

import "github.com/skerrydb/skerry/proto/internal/apart"

// Fields on the way from a poll to its blocks.
const (
	pollUpdates  = 1
	updateResult = 4
	resultBlocks = 2
)

// DecodePoll is UnmarshalVT into an empty request, with blocks as DecodeBlock makes them.
func DecodePoll(data []byte, request *PollCompactionJobsRequest) error {
	if apart.Decode(data, request, pollUpdates, func(data []byte) bool {
		update := &CompactionJobStatusUpdate{}
		request.StatusUpdates = append(request.StatusUpdates, update)
		return apart.Decode(data, update, updateResult, update.decodeResult)
	}) {
		return nil
	}
	request.Reset()
	return request.UnmarshalVT(data)
}

func (x *CompactionJobStatusUpdate) decodeResult(data []byte) bool {
	if x.CompactedBlocks == nil {
		x.CompactedBlocks = &CompactedBlocks{}
	}
	result := x.CompactedBlocks
	return apart.Decode(data, result, resultBlocks, func(data []byte) bool {
		block, err := DecodeBlock(data)
		result.NewBlocks = append(result.NewBlocks, block)
		return err == nil
	})
}
