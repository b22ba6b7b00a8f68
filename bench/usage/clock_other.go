//go:build !linux

package usage

func cpuClock(int) (seconds float64, ok bool) { return 0, false }
