package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/retry"
)

// RetryOptions limits how long an operation may take: at most Attempts × Timeout, plus the backoff, plus ThrottleLimit. Zero values select
// the defaults: 3 attempts of 10 s each, and a backoff whose upper bound starts at 100 ms and doubles until it reaches 2 s.
type RetryOptions struct {
	// Timeout limits one attempt. For a listing, it applies to each page.
	Timeout  time.Duration
	Attempts int
	// FirstWait is the upper bound of the first backoff, and the bound doubles with each retry. Each wait is random between zero
	// and the bound, so that clients that failed together do not retry together.
	FirstWait time.Duration
	// ThrottleLimit is how long an operation keeps being retried while the store throttles it. Throttled attempts do not count
	// against Attempts. Zero selects the default, 4 × Attempts × Timeout. With a negative limit, throttling counts like any other failure.
	ThrottleLimit time.Duration
}

const longestWait = 2 * time.Second

// errTimeout means that one attempt timed out. Unlike the caller's own deadline, it counts as a failure of the store.
var errTimeout = errors.New("request timed out")

// retrying wraps a bucket and retries transient failures.
type retrying struct {
	inner   Bucket
	options RetryOptions
	retries *prometheus.CounterVec
}

// Retrying returns a bucket that retries transient failures and applies timeouts. It never retries PutIfAbsent, because the
// first attempt may have succeeded, and the retry would then report ErrExists. Each page of a listing is retried separately,
// so a listing resumes at the page that failed.
func Retrying(bucket Bucket, options RetryOptions, metrics prometheus.Registerer) (Bucket, error) {
	if options.Timeout <= 0 {
		options.Timeout = 10 * time.Second
	}
	if options.Attempts <= 0 {
		options.Attempts = 3
	}
	if options.FirstWait <= 0 {
		options.FirstWait = 100 * time.Millisecond
	}
	options.ThrottleLimit = cmp.Or(options.ThrottleLimit, 4*time.Duration(options.Attempts)*options.Timeout)
	retries := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "skerry_objects_retries_total", Help: "Retries of object store operations, by operation.",
	}, []string{"operation"})
	return &retrying{bucket, options, retries}, metrics.Register(retries)
}

// isTransient reports whether err is transient, so that a retry may succeed.
func isTransient(err error) bool {
	permanent := []error{ErrNotFound, ErrExists, ErrTooLarge, ErrName, ErrRange, ErrRefused, ErrUnsupported}
	return err != nil && !slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) })
}

func (r *retrying) once(ctx context.Context, operation func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.options.Timeout, fmt.Errorf("%w: %s", errTimeout, r.options.Timeout))
	defer cancel()
	return operation(ctx)
}

func (r *retrying) do(ctx context.Context, name string, operation func(ctx context.Context) error) error {
	started := time.Now()
	failed, throttled := 0, 0
	for {
		var header retryAfter
		err := r.once(context.WithValue(ctx, retryAfterKey{}, &header), operation)
		if !isTransient(err) || ctx.Err() != nil {
			return err
		}
		asked := time.Duration(header.wait.Load())
		if asked > 0 && CauseOf(err) == CauseFailing {
			err = CauseThrottled.Mark(err)
		}
		var wait time.Duration
		if CauseOf(err) == CauseThrottled && r.options.ThrottleLimit > 0 && !isCheck(ctx) {
			throttled++
			wait = throttledWait(r.options.FirstWait, throttled, asked)
			if wait > r.timeLeft(ctx, started) {
				return stillThrottled(err, time.Since(started), asked)
			}
			reportListProgress(ctx, wait)
		} else {
			failed++
			if failed >= r.options.Attempts {
				return err
			}
			wait = rand.N(retry.Doubled(r.options.FirstWait, longestWait, failed-1))
		}
		if !retry.Pause(ctx, wait) {
			return err
		}
		r.retries.WithLabelValues(name).Inc()
	}
}

// timeLeft returns how much longer an operation may wait for throttling to end.
func (r *retrying) timeLeft(ctx context.Context, started time.Time) time.Duration {
	left := r.options.ThrottleLimit - time.Since(started)
	if deadline, ok := ctx.Deadline(); ok {
		return min(left, time.Until(deadline))
	}
	return left
}

func stillThrottled(err error, tried, asked time.Duration) error {
	err = fmt.Errorf("%w; gave up after %s of throttling", err, tried.Round(time.Second))
	if asked > 0 {
		return fmt.Errorf("%w, because the store asks the client to wait another %s", err, asked.Round(time.Second))
	}
	return err
}

func (r *retrying) Get(ctx context.Context, name string, limit int64) (content []byte, err error) {
	err = r.do(ctx, operationGet, func(ctx context.Context) error {
		content, err = r.inner.Get(ctx, name, limit)
		return err
	})
	return content, err
}

func (r *retrying) GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error) {
	err = r.do(ctx, operationGetRange, func(ctx context.Context) error {
		content, size, err = r.inner.GetRange(ctx, name, offset, length)
		return err
	})
	return content, size, err
}

func (r *retrying) Put(ctx context.Context, name string, content []byte) error {
	return r.do(ctx, operationPut, func(ctx context.Context) error { return r.inner.Put(ctx, name, content) })
}

func (r *retrying) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	return r.once(ctx, func(ctx context.Context) error { return r.inner.PutIfAbsent(ctx, name, content) })
}

func (r *retrying) Delete(ctx context.Context, name string) error {
	return r.do(ctx, operationDelete, func(ctx context.Context) error { return r.inner.Delete(ctx, name) })
}

func (r *retrying) Attributes(ctx context.Context, name string) (attributes Attributes, err error) {
	err = r.do(ctx, operationAttributes, func(ctx context.Context) error {
		attributes, err = r.inner.Attributes(ctx, name)
		return err
	})
	return attributes, err
}

func (r *retrying) List(ctx context.Context, options ListOptions) iter.Seq2[Entry, error] {
	fetch := pagesOf(r.inner)
	return listPages(ctx, options, func(ctx context.Context, options ListOptions, token string) (page []Entry, next string, err error) {
		err = r.do(ctx, operationList, func(ctx context.Context) error {
			page, next, err = fetch(ctx, options, token)
			return err
		})
		return page, next, err
	})
}

// Check runs the check through r, so each of its steps is retried.
func (r *retrying) Check(ctx context.Context) error { return check(ctx, r) }

func (r *retrying) String() string { return r.inner.String() }
