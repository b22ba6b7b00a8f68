package relay

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/shardgroup/delivery"
)

const (
	// turnMax limits how long one command holds a slot of the semaphore turns, so that a slow group cannot delay other commands for long.
	turnMax = 20 * time.Millisecond
	// overdueAfter is the age at which a transfer counts as overdue. Deliveries are then falling behind, so the relay stops holding
	// them back in favour of AddBlock calls.
	overdueAfter = 2 * time.Second
)

// turns is a semaphore for the commands of a node's relays. Groups apply commands in parallel, so without a limit these commands would use all CPUs of a small
// node and delay its AddBlock calls.
type turns struct {
	taken   chan struct{}
	longest time.Duration
}

func newTurns(atOnce int, longest time.Duration) turns {
	return turns{make(chan struct{}, atOnce), longest}
}

// take waits for a slot or for the end of the context, and returns the function that frees the slot. The slot also expires by itself.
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

// inParts sends items in order, and stops at the first error. Until gentleFor has passed, it sends small parts, each with a slot from turns. After that it
// sends larger parts without waiting for a slot, so that slow groups lose little throughput.
func inParts[T any](ctx context.Context, turns turns, gentleFor time.Duration, items []T, first, overdue func([]T) []T, send func([]T) error) error {
	for began := time.Now(); len(items) > 0; {
		var part []T
		end := func() {}
		if time.Since(began) < gentleFor {
			part, end = first(items), turns.take(ctx)
		} else {
			part = overdue(items)
		}
		err := send(part)
		end()
		if err != nil {
			return err
		}
		items = items[len(part):]
	}
	return nil
}

// untilOverdue returns the time until a batch's oldest transfer is overdue. The time for which the relay delayed the batch on purpose
// does not count.
func untilOverdue(batch *delivery.Batch, now time.Time) time.Duration {
	return overdueAfter + batch.Gathered - max(0, now.Sub(time.Unix(0, slices.Min(batch.MadeAt))))
}
