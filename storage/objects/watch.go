package objects

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// A store that fails is checked this often.
	checkAgainAfter = 30 * time.Second
	// The result of a check answers all who ask within this time.
	checkFreshFor = 2 * time.Second
	// A check is three small requests.
	checkSlowAfter = 3 * time.Second
	checkTimeout   = time.Minute
)

// Watched is a bucket that can tell whether it works. It is checked at the start, when
// somebody asks, and from time to time while it fails. A bucket that works is left
// alone: each check leaves a version in one that keeps them.
type Watched struct {
	Bucket
	asked chan struct{}

	mu sync.Mutex
	// When the running check began, zero if none runs; when the last one ended.
	began, ended time.Time
	fault        error
	wasSlow      bool
	// Closed and replaced when a check ends.
	done chan struct{}
}

// Watch checks a bucket aside until the context ends. It calls changed with the first
// result, and with each that has another cause than the one before; nil if it works.
func Watch(ctx context.Context, bucket Bucket, changed func(error)) *Watched {
	w := &Watched{Bucket: bucket, asked: make(chan struct{}, 1), done: make(chan struct{}), began: time.Now()}
	go w.run(ctx, changed)
	return w
}

func (w *Watched) run(ctx context.Context, changed func(error)) {
	// One name for all checks: where nothing may be deleted, they leave one object.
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

// slow fails if the running check has taken too long.
func (w *Watched) slow() error {
	if took := time.Since(w.began); !w.began.IsZero() && took >= checkSlowAfter {
		return CauseSlow.Mark(fmt.Errorf("the object store %s takes %s or more to write, read and delete a few bytes", w.Bucket, took.Truncate(time.Second)))
	}
	return nil
}

// Fault tells what is wrong with the bucket, nil for nothing. It waits for a fresh check
// as long as the context lets it, then tells what is known.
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
	// A fault that took long to show, such as a lost connection, explains why this check does.
	if w.wasSlow {
		return w.fault
	}
	return cmp.Or(w.slow(), w.fault)
}
