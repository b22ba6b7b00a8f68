package profileids

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// A page starts with the values per block, the miniblocks per block, the number of values and the first one.
func TestDeltas(t *testing.T) {
	for name, c := range map[string]struct {
		page string
		want []uint64
	}{
		"one value":                    {"\x08\x01\x01\x0a", []uint64{5}},
		"no value":                     {"\x08\x01\x00\x00", []uint64{}},
		"steps of -1 and 0":            {"\x08\x01\x03\x0a" + "\x01\x01\x02", []uint64{5, 4, 4}},
		"an unused miniblock has bits": {"\x10\x02\x09\x00" + "\x02\x00\xff", []uint64{0, 1, 2, 3, 4, 5, 6, 7, 8}},
		"no miniblocks":                {"\x08\x00\x02\x00" + "\x00", nil},
		"too many miniblocks":          {"\x08\x80\x80\x80\x80\x80\x80\x80\x80\x20\x02\x00", nil},
		"empty blocks":                 {"\x00\x01\x02\x00" + "\x00\x00", nil},
		"a miniblock of half a byte":   {"\x04\x01\x02\x00" + "\x00\x00", nil},
		"huge blocks":                  {"\x80\x80\x08\x01\x02\x00" + "\x00\x00", nil},
		"too many values":              {"\x80\x80\x04\x01\x82\x80\x80\x02\x00" + strings.Repeat("\x00\x00", 65), nil},
		"65 bits":                      {"\x08\x01\x02\x00" + "\x00\x41" + strings.Repeat("\x00", 65), nil},
		"a truncated miniblock":        {"\x08\x01\x02\x00" + "\x00\x08\x00", nil},
		"a missing block":              {"\x08\x01\x02\x00", nil},
		"no first value":               {"\x08\x01\x01", nil},
	} {
		d := decoder{left: []byte(c.page)}
		got := d.deltas(uint32(len(c.page)))
		if !slices.Equal(got, c.want) || errors.Is(d.err, ErrUnreadable) != (c.want == nil) {
			t.Errorf("%s: %d values and %v, want %v", name, len(got), d.err, c.want)
		}
	}
}
