// Package apart decodes messages of which one field needs a decoder of its own.
package apart

import "google.golang.org/protobuf/encoding/protowire"

// Decode gives the messages in one field to a function, and all other fields to the message.
// It reports false at any fault: UnmarshalVT of the whole then decides, and words it.
func Decode(data []byte, message interface{ UnmarshalVT([]byte) error }, apart protowire.Number, take func([]byte) bool) bool {
	// Consecutive other fields go to the message in one call.
	others := data[:0]
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 || kind == protowire.StartGroupType {
			return false
		}
		field := data[:size]
		data = data[size:]
		if number != apart || kind != protowire.BytesType {
			others = others[:len(others)+size]
			continue
		}
		if len(others) > 0 && message.UnmarshalVT(others) != nil {
			return false
		}
		others = data[:0]
		_, _, tag := protowire.ConsumeTag(field)
		if inner, _ := protowire.ConsumeBytes(field[tag:]); !take(inner) {
			return false
		}
	}
	return len(others) == 0 || message.UnmarshalVT(others) == nil
}
