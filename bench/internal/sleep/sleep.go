// Package sleep lets the loops of benchmarks and cluster tests wait without outliving their context.
package sleep

import (
	"context"
	"time"
)

// For waits for the given time, or until the context ends. It reports whether the context is still live.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
