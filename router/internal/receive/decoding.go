package receive

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

const (
	// maxReceivedBlock is the size of the largest AddBlock or PollCompactionJobs request that is decoded on a fast path.
	maxReceivedBlock = 1 << 20
	// addBlockField is the protobuf field number of AddBlockRequest.block.
	addBlockField = 1
)

// keepsData reports whether decoding may keep a reference to the encoded request.
func keepsData(message any) bool {
	_, add := message.(*metastorev1.AddBlockRequest)
	return add
}

// decode reserves the memory that the decoded request will need, and then decodes the request. The memory for the encoded request stays
// reserved too, because handlers send an encoded copy to nodes.
func (c *call) decode(data []byte, message any) error {
	request, ok := message.(proto.Message)
	if !ok {
		return status.Errorf(codes.Internal, "%T is not a protobuf message", message)
	}
	decoded, unknown, err := wirecodec.Scan(data, request)
	if err != nil {
		return c.undecodable(err)
	}
	size := int64(len(data)) + decoded
	if err := c.hold(size); err != nil {
		return err
	}
	if err := c.unmarshal(data, request); err != nil {
		return c.undecodable(fmt.Errorf("decode %T: %w", request, err))
	}
	for _, field := range unknown {
		c.countUnknown(field)
	}
	// Also reserve memory for the compiled selector, because a short regular expression can compile to megabytes.
	switch query := request.(type) {
	case *metastorev1.QueryMetadataRequest:
		hint := selector.CompiledBytes(query.GetShardSelector())
		return c.hold(size + selector.CompiledBytes(query.GetQuery()) + hint)
	case interface{ GetQuery() string }:
		return c.hold(size + selector.CompiledBytes(query.GetQuery()))
	case interface{ GetSelector() string }:
		return c.hold(size + selector.CompiledBytes(query.GetSelector()))
	}
	return nil
}

func (c *call) unmarshal(data []byte, request proto.Message) error {
	if len(data) <= maxReceivedBlock {
		switch request := request.(type) {
		case *metastorev1.AddBlockRequest:
			if c.addBlock(data, request) {
				return nil
			}
		case *metastorev1.PollCompactionJobsRequest:
			if metastorev1.DecodeSealedPoll(data, request) == nil {
				return nil
			}
			request.Reset()
		}
	}
	if fast, ok := request.(interface{ UnmarshalVT([]byte) error }); ok {
		return fast.UnmarshalVT(data)
	}
	return proto.Unmarshal(data, request)
}

// addBlock decodes an AddBlockRequest and keeps the block's original encoding, so that it can be proposed without re-encoding. It
// returns false if the request is malformed or has any other field.
func (c *call) addBlock(data []byte, request *metastorev1.AddBlockRequest) bool {
	number, kind, tag := protowire.ConsumeTag(data)
	if tag < 0 || number != addBlockField || kind != protowire.BytesType {
		return false
	}
	encoded, size := protowire.ConsumeBytes(data[tag:])
	if size < 0 || tag+size != len(data) {
		return false
	}
	block, err := metastorev1.DecodeBlock(encoded)
	if err != nil {
		return false
	}
	request.Block, c.block = block, encoded[:len(encoded):len(encoded)]
	return true
}

// undecodable refuses a request with INVALID_ARGUMENT. gRPC would return INTERNAL, which clients retry up to 50 times.
func (c *call) undecodable(err error) error {
	c.budget.undecodable.WithLabelValues(c.route).Inc()
	return status.Errorf(codes.InvalidArgument, "the request cannot be decoded: %v", err)
}
