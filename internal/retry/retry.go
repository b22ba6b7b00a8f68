// Package retry retries gRPC calls that fail while leaders change or nodes start.
package retry

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Transient retries an attempt with backoff while it fails with a transient status, until the timeout expires or the context ends. It
// returns the error of the last attempt.
func Transient(ctx context.Context, timeout time.Duration, attempt func() error) error {
	began := time.Now()
	for wait := 20 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		err := attempt()
		if !IsTransient(err) || time.Since(began) > timeout || !Pause(ctx, wait) {
			return err
		}
	}
}

// Doubled returns the first pause, doubled the given number of times, but at most the longest pause.
func Doubled[N ~int | ~uint32](first, longest time.Duration, times N) time.Duration {
	for ; times > 0 && first > 0 && first < longest; times-- {
		first *= 2
	}
	return min(first, longest)
}

// Pause waits for the given time, or until the context ends. It reports whether the context is still live.
func Pause(ctx context.Context, d time.Duration) bool { return PauseUnless(ctx, d, nil) }

// PauseUnless is like Pause, but also ends when the channel is signalled or closed.
func PauseUnless(ctx context.Context, d time.Duration, woken <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-woken:
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// IsTransient reports whether an error has a status that a leader change or a starting node can cause.
func IsTransient(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.ResourceExhausted:
		return true
	}
	return false
}
