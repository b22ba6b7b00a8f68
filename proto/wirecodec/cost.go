package wirecodec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// MaxDecodedBytes limits the estimated memory of one decoded message. Real block metadata takes 3.5 times its encoded size, so the
// largest accepted message (100 MiB) fits. Without the limit, 100 MiB of empty two-byte records would take 7 GB before a handler could
// reject them.
const MaxDecodedBytes = 512 << 20

// ErrTooCostly is returned for messages that would take more than
// MaxDecodedBytes. They were not decoded.
var ErrTooCostly = errors.New("the decoded message would take too much memory")

const (
	// uncheckedBytes is the largest encoded message that the codec decodes without first estimating its decoded size. Even in the
	// worst case, such a message takes less than 100 MiB once decoded. Independently of the codec, servers estimate the size of every
	// request; see Scan.
	uncheckedBytes = 1 << 20
	// maxDepth limits the nesting of messages. Skerry's own messages have only a few levels.
	maxDepth = 100
	// unknownMax limits the unknown fields that Scan returns.
	unknownMax = 8
)

// UnknownField is a field that the type of its message does not declare.
type UnknownField struct {
	Message protoreflect.Name
	Number  protowire.Number
}

// Scan estimates the memory that data would take if it were decoded into the message's type, and lists the first few
// unknown fields, those of nested messages too. It returns ErrTooCostly above MaxDecodedBytes. It also detects some,
// but not all, malformed data.
func Scan(data []byte, message proto.Message) (decodedBytes int64, unknown []UnknownField, err error) {
	target := layoutOf(message.ProtoReflect().Descriptor())
	walk := walk{left: MaxDecodedBytes - target.structBytes}
	err = walk.message(data, target, 1)
	return MaxDecodedBytes - walk.left, walk.unknown, err
}

// walk scans an encoded message, and subtracts the estimated decoded size from the number of bytes still allowed. The scan stops when
// none are left.
type walk struct {
	left    int64
	unknown []UnknownField
}

func (w *walk) spend(bytes int64) error {
	w.left -= bytes
	if w.left < 0 {
		return errOverLimit
	}
	return nil
}

func (w *walk) note(field UnknownField) {
	if len(w.unknown) < unknownMax && !slices.Contains(w.unknown, field) {
		w.unknown = append(w.unknown, field)
	}
}

// errOverLimit is made once, so that spend is small enough to be inlined.
var errOverLimit = fmt.Errorf("%w: more than %d bytes", ErrTooCostly, int64(MaxDecodedBytes))

// message counts the cost of a message's fields. The caller has already counted the struct itself.
func (w *walk) message(data []byte, target *layout, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("messages are nested more than %d deep", maxDepth)
	}
	for len(data) > 0 {
		// Nearly all tags and lengths take one byte. Reading those without a call makes the scan much faster.
		number, wire, tag := protowire.Number(data[0]>>3), protowire.Type(data[0]&7), 1
		if data[0] >= 0x80 || number == 0 {
			if number, wire, tag = protowire.ConsumeTag(data); tag < 0 {
				return protowire.ParseError(tag)
			}
		}
		data = data[tag:]
		field := target.field(number)
		if field != nil && wire == protowire.BytesType {
			var content []byte
			var n int
			if len(data) > 0 && int(data[0]) < min(len(data), 0x80) {
				n = 1 + int(data[0])
				content = data[1:n]
			} else if content, n = protowire.ConsumeBytes(data); n < 0 {
				return protowire.ParseError(n)
			}
			data = data[n:]
			if err := w.content(content, field, depth); err != nil {
				return err
			}
			continue
		}
		var n int
		if wire == protowire.VarintType {
			_, n = protowire.ConsumeVarint(data)
		} else {
			n = protowire.ConsumeFieldValue(number, wire, data)
		}
		if n < 0 {
			return protowire.ParseError(n)
		}
		data = data[n:]
		// An unknown field is kept in encoded form, in a slice that grows by appending. Count its size twice to allow for that growth.
		cost := 2 * int64(tag+n)
		if field != nil {
			cost = field.elementBytes
		} else {
			w.note(UnknownField{target.name, number})
		}
		if err := w.spend(cost); err != nil {
			return err
		}
	}
	return nil
}

// content counts the cost of a known length-delimited field.
func (w *walk) content(content []byte, field *field, depth int) error {
	switch {
	case field.message != nil:
		if err := w.spend(field.elementBytes + field.message.structBytes); err != nil {
			return err
		}
		return w.message(content, field.message, depth+1)
	case field.encoded != nil:
		// Ignore errors from malformed content, because the handler will report them. The bytes before the error are still counted,
		// because the handler will decode them first.
		if err := w.message(content, field.encoded, depth+1); errors.Is(err, ErrTooCostly) {
			return err
		}
		return w.spend(field.elementBytes + int64(len(content)) + field.encoded.structBytes)
	case field.packed:
		// Decoders allocate packed lists at their exact size, so there is no overhead for growth.
		return w.spend(int64(field.elements(content)) * field.goBytes)
	default:
		return w.spend(field.elementBytes + int64(len(content)))
	}
}

// elements returns the number of elements in a packed list.
func (f *field) elements(packed []byte) int {
	if f.wireBytes > 0 {
		return len(packed) / f.wireBytes
	}
	// Each varint ends with the only one of its bytes that has no high bit. Count eight bytes at a time.
	ends := 0
	for ; len(packed) >= 8; packed = packed[8:] {
		ends += bits.OnesCount64(^binary.LittleEndian.Uint64(packed) & 0x8080808080808080)
	}
	for _, b := range packed {
		ends += int(^b >> 7)
	}
	return ends
}
