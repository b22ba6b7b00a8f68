// Package textfiletest writes texts as people's tools save them, for tests of those who
// read them.
package textfiletest

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Saved returns a text as it may stand in a file, by the way in which it was saved. Each
// means the same.
func Saved(text string) map[string]string {
	lines := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string]string{
		"with a byte-order mark":      "\ufeff" + text,
		"with a mark and CRLF":        "\ufeff" + lines,
		"with CRLF and an empty line": lines + "\r\n\r\n",
		"in UTF-16, little endian":    UTF16("\ufeff"+text, binary.LittleEndian),
		"in UTF-16 with CRLF":         UTF16("\ufeff"+lines+"\r\n", binary.LittleEndian),
		"in UTF-16, big endian":       UTF16("\ufeff"+text, binary.BigEndian),
	}
}

// UTF16 encodes a text, and adds no byte-order mark.
func UTF16(text string, order binary.AppendByteOrder) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}
