// Package loops has helpers with which background loops sleep and are woken.
package loops

import (
	"context"
	"time"
)

// Pause waits, unless the context ends first.
func Pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// Wake signals a channel of capacity 1 without blocking.
func Wake(channel chan struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}
