package relay

import (
	"context"
	"sync"
	"time"
)

// turnMax limits how long one command holds a slot of the semaphore turns, so that a slow group cannot delay other commands for long.
const turnMax = 20 * time.Millisecond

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

// inParts sends items in order, in parts that each take a slot from turns, and stops at the first error.
func inParts[T any](ctx context.Context, turns turns, items []T, first func([]T) []T, send func([]T) error) error {
	for len(items) > 0 {
		part := first(items)
		end := turns.take(ctx)
		err := send(part)
		end()
		if err != nil {
			return err
		}
		items = items[len(part):]
	}
	return nil
}
