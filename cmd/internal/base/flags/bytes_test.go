package flags

import "testing"

func TestBytesText(t *testing.T) {
	for _, name := range []string{"", "plain", "0x", "0xab", "a/b", "a b", "\x00\xff", "é"} {
		got, err := ParseBytes(BytesText([]byte(name)))
		if err != nil || string(got) != name {
			t.Errorf("%q is written as %s and read as %q, %v", name, BytesText([]byte(name)), got, err)
		}
	}
}
