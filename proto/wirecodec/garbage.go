package wirecodec

import "runtime/metrics"

// garbage counts the bytes that calls have released but the garbage collector has not freed yet. Memory that is released during a GC
// cycle may survive that cycle, so it is counted until the end of the next cycle.
type garbage struct {
	cycle       uint64
	older, last int64 // bytes released in the previous and in the current GC cycle
	beingFreed  int64 // bytes that a forced GC is about to free
}

// markCollecting marks all current garbage as about to be freed. The caller must then run a GC.
func (g *garbage) markCollecting() { g.beingFreed, g.older, g.last = g.bytes(), 0, 0 }

func (g *garbage) add(bytes int64) {
	if bytes > 0 {
		g.age()
		g.last += bytes
	}
}

func (g *garbage) bytes() int64 {
	if g.older+g.last > 0 {
		g.age()
	}
	return g.older + g.last + g.beingFreed
}

func (g *garbage) age() {
	sample := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(sample)
	switch cycle := sample[0].Value.Uint64(); cycle - g.cycle {
	case 0:
	case 1:
		g.cycle, g.older, g.last = cycle, g.last, 0
	default:
		g.cycle, g.older, g.last = cycle, 0, 0
	}
}
