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
		if !isTransient(err) || time.Since(began) > timeout {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

func isTransient(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.ResourceExhausted:
		return true
	}
	return false
}
