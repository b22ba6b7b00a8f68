// Package wirecodec is the gRPC codec of Skerry's servers and clients. It uses the standard protobuf wire format, and the generated
// vtprotobuf methods where a message has them.
//
// The generated methods do not check that strings are valid UTF-8. Strings that are stored or forwarded must be validated on arrival
// (see metastorev1.ValidateBlock).
//
// A message is decoded before a handler can validate it, and a few bytes on the wire can take much more memory once decoded. So the
// codec first estimates the decoded size of a large message, and rejects it above MaxDecodedBytes:
//
//	bytes ──► up to 1 MiB? ──────────────────────────► decode ──► message
//	               │ larger                              ▲
//	               └──► estimate size ──► within limit? ─┘
//	                                            │ no
//	                                            └──► ErrTooCostly
//
// Importing the package registers the gzip and snappy compressors with gRPC.
package wirecodec

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// fastMessage has the methods that the vtprotobuf plugin generates.
type fastMessage interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	UnmarshalVT([]byte) error
}

// Codec implements encoding.CodecV2. It is stateless and safe for concurrent use.
type Codec struct{}

var _ encoding.CodecV2 = Codec{}

// Name returns "proto", so that the content type stays application/grpc+proto.
func (Codec) Name() string { return "proto" }

// Marshal encodes a message into a pooled buffer. A large message that consists only of already encoded bytes is sent without copying.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	if s, ok := v.(*sending); ok {
		return s.marshal()
	}
	return marshal(v, mem.DefaultBufferPool(), mem.NopBufferPool{})
}

// marshal encodes a message, normally into a buffer from the first pool. In some cases the encoded bytes are already in memory that
// did not come from that pool. gRPC then passes that memory to the second pool's Put method once it has been sent.
func marshal(v any, pool, foreign mem.BufferPool) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case fastMessage:
		size := m.SizeVT()
		if encoded := encodedAlready(v, size); encoded != nil {
			return mem.BufferSlice{mem.NewBuffer(&encoded, foreign)}, nil
		}
		buffer := pool.Get(size)
		if _, err := m.MarshalToSizedBufferVT((*buffer)[:size]); err != nil {
			pool.Put(buffer)
			return nil, fmt.Errorf("encode %T: %w", v, err)
		}
		return mem.BufferSlice{mem.NewBuffer(buffer, pool)}, nil
	case proto.Message:
		encoded, err := proto.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("encode %T: %w", v, err)
		}
		return mem.BufferSlice{mem.NewBuffer(&encoded, foreign)}, nil
	default:
		return nil, fmt.Errorf("encode %T: not a protobuf message", v)
	}
}

// encodedAlready detects a large message that consists only of unknown fields, which are already in encoded form. It returns the bytes
// of these fields, or nil for any other message.
func encodedAlready(v any, size int) []byte {
	m, ok := v.(proto.Message)
	if size < copiedBytes || !ok {
		return nil
	}
	if unknown := m.ProtoReflect().GetUnknown(); len(unknown) == size {
		return unknown
	}
	return nil
}

// copiedBytes is the size below which copying into a pooled buffer is cheap enough.
const copiedBytes = 32 << 10

// Unmarshal decodes into a message that the caller made. The message keeps no
// reference to data. It returns ErrTooCostly for messages that would take more
// than MaxDecodedBytes.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	if m, ok := v.(proto.Message); ok && buffer.Len() > uncheckedBytes {
		if _, _, err := Scan(buffer.ReadOnlyData(), m); err != nil {
			return fmt.Errorf("decode %T: %w", v, err)
		}
	}
	return decode(buffer.ReadOnlyData(), v)
}

func decode(data []byte, v any) (err error) {
	switch m := v.(type) {
	case fastMessage:
		err = m.UnmarshalVT(data)
	case proto.Message:
		err = proto.Unmarshal(data, m)
	default:
		err = errors.New("not a protobuf message")
	}
	if err != nil {
		return fmt.Errorf("decode %T: %w", v, err)
	}
	return nil
}
