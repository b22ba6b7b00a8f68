package moves

import "testing"

func TestTotalIsNotExtrapolatedFromTheFirstPoints(t *testing.T) {
	for share, want := range map[float64]uint64{0: 0, 1e-16: 0, 0.01: 0, 0.25: 4000, 1: 1000, 1.5: 1000} {
		if got := totalBytes(1000, share); got != want {
			t.Errorf("1000 bytes in a share of %g: got a total of %d, want %d", share, got, want)
		}
	}
}
