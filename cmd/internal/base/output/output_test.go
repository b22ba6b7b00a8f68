package output

import (
	"testing"
	"time"
)

func TestTexts(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"size", Size(1023), "1023 B"},
		{"size", Size(1536), "1.5 KiB"},
		{"size", Size(1<<64 - 1), "16.0 EiB"},
		{"thousands", Thousands(0), "0"},
		{"thousands", Thousands(999), "999"},
		{"thousands", Thousands(1000), "1,000"},
		{"thousands", Thousands(1234567), "1,234,567"},
		{"printable", Printable(""), "-"},
		{"printable", Printable("é\nx"), "é\nx"},
		{"printable", Printable("a\x1b[2J"), `"a\x1b[2J"`},
		{"one line", OneLine(" a\n\tb\x1b\u009bc "), "a  b??c"},
		{"roughly", Roughly(1234567 * time.Microsecond).String(), "1.2s"},
		{"roughly", Roughly(85432 * time.Microsecond).String(), "85ms"},
		{"short", Short("abc"), "abc"},
		{"plural", Plural(0, "block") + Plural(1, "block"), "0 blocks1 block"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, c.got, c.want)
		}
	}
}
