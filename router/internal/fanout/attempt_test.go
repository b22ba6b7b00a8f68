package fanout

import (
	"testing"
	"time"
)

// The hedge delay follows the measured latency, so that only outliers are hedged.
func TestHedgeDelayFollowsTheCalls(t *testing.T) {
	h := newHedges()
	for i := range 5000 {
		d := 10 * time.Millisecond
		if i%50 == 0 {
			d = time.Second
		}
		h.took("fast", d)
		h.took("slow", 50*d)
	}
	if got := h.delay("fast"); got != hedgeSoonest {
		t.Errorf("calls of 10 ms are hedged after %v", got)
	}
	if got := h.delay("slow"); got < 500*time.Millisecond || got > hedgeLatest {
		t.Errorf("calls of 500 ms are hedged after %v", got)
	}
}
