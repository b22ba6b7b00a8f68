// Package backoff implements exponential backoff with jitter.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
)

// Pace holds the first delay and the maximum delay of a backoff. Each delay is twice the previous one, up to that maximum.
type Pace struct{ First, Last time.Duration }

// RetryPace returns the backoff delays after a failed call. Groups rely on routers to keep to these delays and to those of overloadPace.
func RetryPace() Pace    { return Pace{2 * time.Millisecond, 500 * time.Millisecond} }
func overloadPace() Pace { return Pace{50 * time.Millisecond, 2 * time.Second} }

// Backoff holds the backoff state of one operation. The delays after failures and after overload grow independently.
type Backoff struct{ retries, overloads int }

// Retry waits before a failed call is retried.
func (b *Backoff) Retry(ctx context.Context) error {
	b.retries++
	return Wait(ctx, RetryPace().Nth(b.retries))
}

// RetrySoon is like Retry, but waits at most 32 ms.
func (b *Backoff) RetrySoon(ctx context.Context) error {
	b.retries++
	return Wait(ctx, RetryPace().Nth(min(b.retries, 5)))
}

// RetryUnless is like Retry, but stops waiting as soon as the channel news is closed.
func (b *Backoff) RetryUnless(ctx context.Context, news <-chan struct{}) error {
	b.retries++
	retry.PauseUnless(ctx, RetryPace().Nth(b.retries), news)
	return ctx.Err()
}

// Overload waits before a call to an overloaded node is retried.
func (b *Backoff) Overload(ctx context.Context) error {
	b.overloads++
	return Wait(ctx, overloadPace().Nth(b.overloads))
}

// Nth returns the nth delay, counting from 1. Jitter makes it between half and all of the nominal delay.
func (p Pace) Nth(n int) time.Duration {
	d := retry.Doubled(p.First, p.Last, n-1)
	return d/2 + rand.N(d/2+1)
}

// Wait sleeps for d. It returns the context's error if the context ends first.
func Wait(ctx context.Context, d time.Duration) error {
	retry.Pause(ctx, d)
	return ctx.Err()
}
