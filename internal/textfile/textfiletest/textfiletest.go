// Package textfiletest encodes texts in the ways that editors save them, for tests of code that reads text files.
package textfiletest

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Saved returns equivalent encodings of a text, keyed by a description of the encoding.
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
