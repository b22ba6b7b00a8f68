// Package loops has helpers with which background loops sleep and are woken.
package loops

import (
	"context"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
)

// Pause waits for the given time, or until the context ends. It reports whether the context is still live.
func Pause(ctx context.Context, d time.Duration) bool { return retry.Pause(ctx, d) }

// PauseUnless is like Pause, but also ends when the channel is signalled; see Wake.
func PauseUnless(ctx context.Context, d time.Duration, woken <-chan struct{}) bool {
	return retry.PauseUnless(ctx, d, woken)
}

// Wake signals a channel of capacity 1 without blocking.
func Wake(channel chan struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}
