package flags

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
)

// BytesText formats a name so that ParseBytes can read it back: as text if that is unambiguous, and in hexadecimal otherwise.
func BytesText(name []byte) string {
	special := func(b byte) bool { return b <= ' ' || b >= 0x7f || b == '/' }
	if len(name) == 0 || slices.ContainsFunc(name, special) || bytes.HasPrefix(name, []byte("0x")) {
		return "0x" + hex.EncodeToString(name)
	}
	return string(name)
}

// ParseBytes reads an argument that BytesText has formatted.
func ParseBytes(text string) ([]byte, error) {
	digits, isHex := strings.CutPrefix(text, "0x")
	if !isHex {
		return []byte(text), nil
	}
	name, err := hex.DecodeString(digits)
	if err != nil {
		return nil, Usagef("%q is not 0x followed by an even number of hexadecimal digits", text)
	}
	return name, nil
}
