package relay

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/shardgroup/delivery"
)

const (
	// A turn ends after this time at the latest, so that no command waits long for a sick group.
	turnMax = 20 * time.Millisecond
	// Transfers of this age spare adds no more: deliveries are falling behind.
	overdueAfter = 2 * time.Second
)

// turns let only some commands of a node's relays be under way. Groups apply at the same time: all at once
// would take all processors of a small node, and its adds would wait for one.
type turns struct {
	taken   chan struct{}
	longest time.Duration
}

func newTurns(atOnce int, longest time.Duration) turns {
	return turns{make(chan struct{}, atOnce), longest}
}

// take waits for a turn, unless the context ends, and returns what ends the turn.
func (t turns) take(ctx context.Context) (end func()) {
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

// inParts sends items in order, until one command fails. For as long as its patience lasts, it sends
// parts, each in a turn. Then it sends larger parts without waiting, so that slow groups lose little throughput.
func inParts[T any](ctx context.Context, turns turns, patience time.Duration, items []T, first, overdue func([]T) []T, send func([]T) error) error {
	for began := time.Now(); len(items) > 0; {
		var part []T
		end := func() {}
		if time.Since(began) < patience {
			part, end = first(items), turns.take(ctx)
		} else {
			part = overdue(items)
		}
		err := send(part)
		if end(); err != nil {
			return err
		}
		items = items[len(part):]
	}
	return nil
}

// patienceWith returns how long it is until a batch's oldest transfer is overdue. The time for which the relay held
// the batch back does not count.
func patienceWith(batch *delivery.Batch, now time.Time) time.Duration {
	return overdueAfter + batch.Gathered - max(0, now.Sub(time.Unix(0, slices.Min(batch.MadeAt))))
}
