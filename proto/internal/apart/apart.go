// Package apart decodes protobuf messages in which one field needs a custom decoder.
package apart

import "google.golang.org/protobuf/encoding/protowire"

// Decode decodes a message in which one field, given by its number, has a custom decoder. It passes each occurrence of that field to
// the callback, and decodes all other fields into the message. It returns false on any error. The caller then falls back to
// UnmarshalVT, which produces the error message.
func Decode(data []byte, message interface{ UnmarshalVT([]byte) error }, apart protowire.Number, take func([]byte) bool) bool {
	// Consecutive fields that need no custom decoder are collected here, and then decoded together in one call.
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
