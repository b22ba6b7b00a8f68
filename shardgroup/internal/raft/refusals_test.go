package raft

import (
	"errors"
	"io"
	"testing"
)

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// A snapshot's disk usage is estimated from its first part, so that an oversized snapshot is refused before it fills the disk.
func TestSnapshotsAreFitted(t *testing.T) {
	const mb, kept = uint64(1 << 20), uint64(64 << 20)
	for name, test := range map[string]struct {
		size, free uint64
		// tables is the number of bytes written to disk per byte of snapshot.
		tables float64
		// fits is whether the snapshot fits. If it does not, the field within is the most bytes that may be read before it is refused.
		fits   bool
		within uint64
	}{
		"small":                   {mb, kept + 2*mb, 1, true, 0},
		"no room at all":          {1000 * mb, kept, 0.5, false, 0},
		"fits compressed":         {1000 * mb, kept + 400*mb, 0.3, true, 0},
		"does not, by its begin":  {1000 * mb, kept + 400*mb, 0.5, false, tableStep + roomStep},
		"nobody knows its size":   {0, kept + 400*mb, 0.5, false, 820 * mb},
		"others fill up the disk": {1000 * mb, kept + 1000*mb, 3, false, 400 * mb},
	} {
		t.Run(name, func(t *testing.T) {
			total := test.size
			if total == 0 {
				total = 1000 * mb
			}
			f := &fitting{Reader: io.LimitReader(zeros{}, int64(total)), size: test.size}
			f.room = func() (uint64, uint64) {
				return test.free - min(test.free, uint64(test.tables*float64(f.read))), kept
			}
			read, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{f}, make([]byte, mb))
			var full *noRoomError
			switch {
			case test.fits && err != nil, !test.fits && !errors.As(err, &full):
				t.Errorf("read %d MB: %v", uint64(read)/mb, err)
			case !test.fits && (uint64(read) > test.within || full.needs <= test.free):
				t.Errorf("read %d MB of at most %d, needs %d MB of %d", uint64(read)/mb, test.within/mb, full.needs/mb, test.free/mb)
			}
		})
	}
}
