package duties

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/shardgroup/delivery"
)

const (
	// A turn ends after this time at the latest, so a sick group holds up no other.
	turnMax = 20 * time.Millisecond
	// Transfers of this age take no turns: deliveries are falling behind.
	overdueAfter = 2 * time.Second
)

// turns let only some commands of a relay be under way. Groups apply at the same time: all at once would take
// all processors of a small node, and its adds would wait for one.
type turns struct {
	taken   chan struct{}
	longest time.Duration
}

func newTurns(atOnce int, longest time.Duration) turns {
	return turns{make(chan struct{}, atOnce), longest}
}

// take waits for a turn, unless it is late or the context ends, and returns what ends the turn.
func (t turns) take(ctx context.Context, late bool) (end func()) {
	if late {
		return func() {}
	}
	select {
	case t.taken <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	leave := sync.OnceFunc(func() { <-t.taken })
	over := time.AfterFunc(t.longest, leave)
	return func() {
		over.Stop()
		leave()
	}
}

// overdue tells whether batches have a transfer that is too old to wait for turns.
func overdue(batches []*delivery.Batch, now time.Time) bool {
	return slices.ContainsFunc(batches, func(batch *delivery.Batch) bool {
		return len(batch.MadeAt) > 0 && now.Sub(time.Unix(0, slices.Min(batch.MadeAt))) > overdueAfter
	})
}
