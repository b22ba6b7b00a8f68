package bytesize

import "testing"

func TestFormatKeepsTheUnit(t *testing.T) {
	for _, text := range []string{"0", "1000", "3KiB", "5M", "1000MiB", "1500M", "10G", "125GiB", "2T", "2TiB"} {
		if size, err := Parse(text); err != nil || Format(size) != text {
			t.Errorf("%s is formatted as %s: %v", text, Format(size), err)
		}
	}
}
