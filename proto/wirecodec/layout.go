package wirecodec

import (
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// headBytes is the overhead of a generated struct: the message state, the slice of unknown fields and the cached size.
	headBytes = 40
	// These are the sizes of a pointer, a string header and a slice header.
	pointerBytes, stringBytes, sliceBytes = 8, 16, 24
)

// layout describes the memory cost of one message type.
type layout struct {
	name        protoreflect.Name
	structBytes int64
	// The array holds the fields with low numbers, and the map holds the others. Most types have only low numbers, and with the array
	// the scan is a third faster than with a map alone.
	low  [lowNumbers]*field
	high map[protowire.Number]*field
}

const lowNumbers = 32

// field returns nil for unknown numbers.
func (l *layout) field(number protowire.Number) *field {
	if number < lowNumbers {
		return l.low[number]
	}
	return l.high[number]
}

func (l *layout) add(number protowire.Number, f *field) {
	if number < lowNumbers {
		l.low[number] = f
		return
	}
	l.high[number] = f
}

// field describes the memory that one occurrence of a field adds to its message.
type field struct {
	// elementBytes is the memory that one occurrence of the field takes if it is not packed, excluding the content that it points to.
	// For a repeated field it is twice the element's size, because a slice that grows by appending is copied and has spare capacity.
	elementBytes int64
	// message is the layout of the field's message type, or nil for other fields.
	message *layout
	// encoded is set only for a bytes field that contains an encoded message, which the handler will decode. It is that message's layout.
	encoded *layout
	// packed reports whether one occurrence of the field can hold many elements. goBytes is the size of an element in memory.
	// wireBytes is the encoded size of an element, or 0 if that size varies.
	packed    bool
	goBytes   int64
	wireBytes int
}

// encodedBlocks lists the bytes fields that hold block metadata, which handlers decode.
var encodedBlocks = map[protoreflect.FullName]bool{
	"skerry.node.v1.AddBlockRequest.block":       true,
	"skerry.admin.v1.ImportBlocksRequest.blocks": true,
}

// knownLayouts caches the immutable layout of each message descriptor.
var knownLayouts sync.Map

func layoutOf(message protoreflect.MessageDescriptor) *layout {
	known, ok := knownLayouts.Load(message)
	if !ok {
		known, _ = knownLayouts.LoadOrStore(message, layouts{}.of(message))
	}
	return known.(*layout)
}

// layouts holds the layouts of the nested types while a message's layout is being built.
type layouts map[protoreflect.FullName]*layout

// of returns the layout of a message type, which may be recursive.
func (l layouts) of(message protoreflect.MessageDescriptor) *layout {
	if known := l[message.FullName()]; known != nil {
		return known
	}
	made := &layout{name: message.Name(), structBytes: headBytes, high: map[protowire.Number]*field{}}
	l[message.FullName()] = made
	for i := range message.Fields().Len() {
		descriptor := message.Fields().Get(i)
		made.structBytes += slotBytes(descriptor)
		made.add(descriptor.Number(), l.field(descriptor))
	}
	return made
}

func (l layouts) field(descriptor protoreflect.FieldDescriptor) *field {
	goBytes, wireBytes := kindBytes(descriptor.Kind())
	made := &field{goBytes: goBytes, wireBytes: wireBytes}
	switch kind := descriptor.Kind(); {
	case kind == protoreflect.MessageKind, kind == protoreflect.GroupKind:
		made.message = l.of(descriptor.Message())
	case kind == protoreflect.StringKind, kind == protoreflect.BytesKind:
		// The string or slice header of a non-repeated field is already counted in the struct's size. The bytes added here allow for
		// the allocator rounding up the size of the content.
		made.elementBytes = stringBytes
	case descriptor.IsList():
		made.packed = true
	}
	if encodedBlocks[descriptor.FullName()] {
		made.encoded = l.of((*metastorev1.BlockMeta)(nil).ProtoReflect().Descriptor())
	}
	switch {
	case descriptor.IsList(), descriptor.IsMap():
		made.elementBytes = 2 * goBytes
	case descriptor.ContainingOneof() != nil:
		// A oneof value is wrapped in a separate allocation.
		made.elementBytes += stringBytes
	}
	return made
}

// slotBytes returns the size of a field in its struct, whether it is set or not.
func slotBytes(descriptor protoreflect.FieldDescriptor) int64 {
	if descriptor.IsList() {
		return sliceBytes
	}
	goBytes, _ := kindBytes(descriptor.Kind())
	return goBytes
}

// kindBytes returns two sizes for one value of the given kind: its size as an element of a Go slice, and its encoded size. The encoded
// size is 0 if it varies.
func kindBytes(kind protoreflect.Kind) (goBytes int64, wireBytes int) {
	switch kind {
	case protoreflect.BoolKind:
		return 1, 0
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Uint32Kind, protoreflect.EnumKind:
		return 4, 0
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Uint64Kind:
		return 8, 0
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return 4, 4
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return 8, 8
	case protoreflect.StringKind:
		return stringBytes, 0
	case protoreflect.BytesKind:
		return sliceBytes, 0
	default: // messages
		return pointerBytes, 0
	}
}
