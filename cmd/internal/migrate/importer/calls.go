package importer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/retry"
)

// These are the bounds of the back-off between retries.
const (
	pauseMin = 100 * time.Millisecond
	pauseMax = 5 * time.Second
)

// call makes an RPC, and retries transient errors. All of the importer's calls are idempotent.
func call[Q, A any](ctx context.Context, i *Import, method func(context.Context, *Q, ...grpc.CallOption) (*A, error), request *Q) (*A, error) {
	return callWithin(ctx, i, i.options.CallTimeout, method, request)
}

// callWithin is like call, with another timeout for each attempt.
func callWithin[Q, A any](ctx context.Context, i *Import, timeout time.Duration,
	method func(context.Context, *Q, ...grpc.CallOption) (*A, error), request *Q,
) (*A, error) {
	until := time.Now().Add(i.options.RetryFor)
	for pause := pauseMin; ; pause = min(2*pause, pauseMax) {
		limited, cancel := context.WithTimeout(ctx, timeout)
		answer, err := method(limited, request)
		cancel()
		if err == nil {
			return answer, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !retry.IsTransient(err) {
			return nil, err
		}
		wait := pause/2 + rand.N(pause/2)
		if time.Now().Add(wait).After(until) {
			return nil, fmt.Errorf("tried for %s: %w", i.options.RetryFor, err)
		}
		if !retry.Pause(ctx, wait) {
			return nil, ctx.Err()
		}
	}
}

// step counts the progress of one import step, and reports it periodically. It is safe for concurrent use.
type step struct {
	tell  func(Progress)
	mu    sync.Mutex
	state Progress
	began time.Time
	told  time.Time
}

// reportInterval is the minimum time between two progress reports.
const reportInterval = 200 * time.Millisecond

func (i *Import) step(name string, total uint64) *step {
	now := time.Now()
	return &step{tell: i.options.Progress, state: Progress{Step: name, Total: total}, began: now, told: now}
}

func (s *step) add(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Done += uint64(n)
	now := time.Now()
	if now.Sub(s.told) < reportInterval {
		return
	}
	s.told, s.state.Elapsed = now, now.Sub(s.began)
	s.tell(s.state)
}

// end reports the final progress, and returns the step's duration.
func (s *step) end() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Elapsed = time.Since(s.began)
	s.tell(s.state)
	return s.state.Elapsed
}
