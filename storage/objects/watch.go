package objects

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// checkAgainAfter is the interval between checks of a failing store.
	checkAgainAfter = 30 * time.Second
	// checkFreshFor is how long the result of a check is reused.
	checkFreshFor = 2 * time.Second
	// checkSlowAfter is how long a health check (three small requests) may take before the store is reported as slow.
	checkSlowAfter = 3 * time.Second
	checkTimeout   = time.Minute
)

// Watched is a bucket with a health check. The check runs at startup, on demand, and periodically while the bucket is failing.
// A healthy bucket is not polled, because each check leaves an object version in a versioned bucket.
type Watched struct {
	Bucket
	asked chan struct{}

	mu sync.Mutex
	// These are the start time of the running check (zero if none is running), and the end time of the last check.
	began, ended time.Time
	fault        error
	wasSlow      bool
	// done is closed and replaced when a check ends.
	done chan struct{}
}

// Watch checks a bucket in the background until the context ends. It calls the given function with the first result, and again
// whenever the result's Cause changes. A nil error means that the bucket is healthy.
func Watch(ctx context.Context, bucket Bucket, changed func(error)) *Watched {
	w := &Watched{Bucket: bucket, asked: make(chan struct{}, 1), done: make(chan struct{}), began: time.Now()}
	go w.run(ctx, changed)
	return w
}

func (w *Watched) run(ctx context.Context, changed func(error)) {
	// Use one name for all checks, so that only one object is left behind if deletes are denied.
	name := newCheckName()
	for first, before := true, Cause(""); ; first = false {
		err := w.checkOnce(ctx, name)
		if ctx.Err() != nil {
			return
		}
		var cause Cause
		var again <-chan time.Time
		if err != nil {
			cause, again = CauseOf(err), time.After(checkAgainAfter)
		}
		if first || cause != before {
			changed(err)
		}
		before = cause
		select {
		case <-ctx.Done():
			return
		case <-w.asked:
		case <-again:
		}
	}
}

func (w *Watched) checkOnce(ctx context.Context, name string) (err error) {
	w.mu.Lock()
	w.began = time.Now()
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if m, ok := w.Bucket.(*metered); ok {
		err = m.countCheck(func() error { return checkAs(ctx, m.inner, name) })
	} else {
		err = checkAs(ctx, w.Bucket, name)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	slow := w.slow()
	err, w.wasSlow = cmp.Or(err, slow), slow != nil
	close(w.done)
	w.began, w.ended, w.fault, w.done = time.Time{}, time.Now(), err, make(chan struct{})
	return err
}

// slow returns an error if the running check has taken too long.
func (w *Watched) slow() error {
	if took := time.Since(w.began); !w.began.IsZero() && took >= checkSlowAfter {
		return CauseSlow.Mark(fmt.Errorf("the object store %s takes %s or more to write, read and delete a few bytes", w.Bucket, took.Truncate(time.Second)))
	}
	return nil
}

// Fault returns the bucket's current error, or nil if it is healthy. Unless the last check is recent, it waits for a new check.
// If the context ends first, it returns the latest known state.
func (w *Watched) Fault(ctx context.Context) error {
	w.mu.Lock()
	fresh, done := time.Since(w.ended) < checkFreshFor, w.done
	if !fresh && w.began.IsZero() {
		w.began = time.Now()
		select {
		case w.asked <- struct{}{}:
		default:
		}
	}
	w.mu.Unlock()
	if !fresh {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	// If the last completed check was slow too, return its error (a lost connection, for example), which says more than "slow".
	if w.wasSlow {
		return w.fault
	}
	return cmp.Or(w.slow(), w.fault)
}
