package load

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// A piece of work that took longer than pieceMax was mostly waiting for something else.
	pieceMax = 100 * time.Millisecond
	// A piece of less than pieceMin cannot be what slows clients down.
	pieceMin = time.Millisecond
	// A scan that repeats takes at most one part in roundOneIn of the time, even on an idle node.
	roundOneIn = 50
)

// Throttle slows down all of a node's scans: moves, backups, comparisons of replicas, the census, and the searches for
// merges and stray tombstones. The zero value never pauses. A Throttle is safe for concurrent use.
type Throttle struct {
	// rest holds the bits of the float64 that the last Look returned.
	rest atomic.Uint64
	// scanned is set if a scan has worked since the last Look.
	scanned atomic.Bool
}

// Look sets and returns how long scans must pause, as a multiple of the time that they have just worked. It is called
// once per heartbeat. The parameter scanning says whether a move or another lasting scan is under way.
func (t *Throttle) Look(brake *Brake, scanning bool, pressure float64) float64 {
	rest := brake.Look(t.scanned.Swap(false) || scanning)
	if rest > 0 { // The brake compares with earlier latencies, so it misses an overload that began before the scan.
		rest = max(rest, pressure)
	}
	t.rest.Store(math.Float64bits(rest))
	return rest
}

// Pause waits after a piece of a scan. It does not wait on a node without clients.
func (t *Throttle) Pause(ctx context.Context, worked time.Duration) {
	if worked >= pieceMin {
		t.scanned.Store(true)
	}
	rest := math.Float64frombits(t.rest.Load())
	loops.Pause(ctx, time.Duration(rest*float64(min(worked, pieceMax))))
}

// RepeatAfter returns the shortest time between the starts of two rounds of a scan, given how long one has worked.
func RepeatAfter(worked time.Duration) time.Duration { return roundOneIn * worked }
