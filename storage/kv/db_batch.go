package kv

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// batcher collects Batch calls into groups.
type batcher struct {
	mu   sync.Mutex
	next *batchGroup // the group that new calls join; nil if no call is waiting
}

// batchGroup holds the calls that will share a transaction.
type batchGroup struct {
	db    *DB
	calls []batchCall // guarded by the batcher's mutex until the group is started
	start sync.Once
	timer *time.Timer
}

type batchCall struct {
	fn   func(*Tx) error
	done chan error // capacity 1
}

// errRunAlone signals to Batch that its function failed in a shared transaction and must be retried in its own.
var errRunAlone = errors.New("kv: run alone")

// Batch is like Update, but combines concurrent calls. It waits up to MaxBatchDelay for up to MaxBatchSize calls, and runs
// them in one transaction. A function that fails is removed and retried with Update, so that only its own caller gets the
// error or panic. Functions may therefore run more than once, and must be idempotent.
func (db *DB) Batch(fn func(*Tx) error) error {
	if db.MaxBatchSize <= 1 || db.MaxBatchDelay <= 0 {
		return db.Update(fn)
	}
	done := make(chan error, 1)
	db.batches.add(db, batchCall{fn: fn, done: done})
	if err := <-done; err != errRunAlone {
		return err
	}
	return db.Update(fn)
}

func (b *batcher) add(db *DB, call batchCall) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next == nil {
		g := &batchGroup{db: db}
		g.timer = time.AfterFunc(db.MaxBatchDelay, g.run)
		b.next = g
	}
	g := b.next
	g.calls = append(g.calls, call)
	if len(g.calls) >= db.MaxBatchSize {
		b.next = nil
		go g.run()
	}
}

// run runs the group once, when it is full or its timer fires.
func (g *batchGroup) run() {
	g.start.Do(func() {
		b := &g.db.batches
		b.mu.Lock()
		g.timer.Stop()
		if b.next == g {
			b.next = nil
		}
		calls := g.calls
		b.mu.Unlock()
		g.db.runBatch(calls)
	})
}

// runBatch runs the calls in one transaction. If a call fails, runBatch removes it and retries the others.
func (db *DB) runBatch(calls []batchCall) {
	for len(calls) > 0 {
		failed := -1
		err := db.Update(func(tx *Tx) error {
			for i, c := range calls {
				if err := callGuarded(c.fn, tx); err != nil {
					failed = i
					return err
				}
			}
			return nil
		})
		if failed < 0 {
			for _, c := range calls {
				c.done <- err
			}
			return
		}
		calls[failed].done <- errRunAlone
		calls = append(calls[:failed:failed], calls[failed+1:]...)
	}
}

// callGuarded calls fn and converts a panic into an error. When fn is retried alone, it panics in its caller's goroutine.
func callGuarded(fn func(*Tx) error, tx *Tx) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("kv: panic in a batch: %v", p)
		}
	}()
	return fn(tx)
}
