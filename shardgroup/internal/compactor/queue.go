package compactor

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

const (
	// maxWaitingPolls limits the polls of one group that wait for a decision; further polls are refused.
	maxWaitingPolls = 512
	// Polls share a decision up to batchUpdates reports and batchBytes, so that its entry is applied quickly.
	batchUpdates, batchBytes = 1024, 4 << 20
)

// waiter is a poll that waits for its decision.
type waiter struct {
	ctx     context.Context
	request *nodev1.PollCompactionRequest
	bytes   int
	asked   schedule.Request
	// The poll that has the turn sets response or err, and then closes done.
	response *nodev1.PollCompactionResponse
	err      error
	done     chan struct{}
}

// pollQueue collects the polls that arrive during a decision. One of their callers then has them all decided.
type pollQueue struct {
	// turn holds a value while polls are being decided.
	turn chan struct{}
	// slotsMax is the number of jobs that one decision can assign.
	slotsMax int
	log      *zap.Logger

	mu      sync.Mutex
	waiting []*waiter
}

func (q *pollQueue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

// await returns when a poll has been served, or its caller has left. Meanwhile it may call serve, also for other polls.
func (q *pollQueue) await(w *waiter, serve func([]*waiter)) error {
	if err := q.add(w); err != nil {
		return err
	}
	for {
		select {
		case <-w.done:
			return w.err
		case <-w.ctx.Done():
			q.remove(w)
			return w.ctx.Err()
		case q.turn <- struct{}{}:
			if batch := q.take(); len(batch) == 1 && batch[0] == w {
				q.serveTurn(batch, serve)
			} else { // The decision lasts while any of its polls waits, which may be longer than this caller can.
				go q.serveTurn(batch, serve)
			}
		}
		select {
		case <-w.done:
			return w.err
		default:
		}
	}
}

// serveTurn serves a batch and ends the turn. A panic fails only the batch, as it would fail only a call.
func (q *pollQueue) serveTurn(batch []*waiter, serve func([]*waiter)) {
	defer func() {
		cause := recover()
		if cause != nil {
			q.log.Error("a compaction decision has panicked: report this as a bug", zap.Any("cause", cause), zap.StackSkip("stack", 1))
		}
		for _, w := range batch {
			if cause != nil {
				w.err = fmt.Errorf("%w: the decision has failed", fault.ErrNotReady)
			}
			close(w.done)
		}
		<-q.turn
	}()
	if len(batch) > 0 {
		serve(batch)
	}
}

func (q *pollQueue) add(w *waiter) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= maxWaitingPolls {
		return fmt.Errorf("%w: %d polls are already waiting: run fewer workers, or increase their poll interval", fault.ErrOverloaded, maxWaitingPolls)
	}
	q.waiting = append(q.waiting, w)
	return nil
}

func (q *pollQueue) remove(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(other *waiter) bool { return other == w })
}

// take removes the polls of the next decision from the queue. The oldest poll is always among them, so none waits for ever.
func (q *pollQueue) take() (batch []*waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	reported, updates, bytes, slots := map[string]bool{}, 0, 0, 0
	q.waiting = slices.DeleteFunc(q.waiting, func(w *waiter) bool {
		offered := int(min(uint64(w.asked.Capacity), uint64(q.slotsMax)))
		full := updates+len(w.asked.Updates) > batchUpdates || bytes+w.bytes > batchBytes || slots+offered > q.slotsMax
		if len(batch) > 0 && full || slices.ContainsFunc(w.asked.Updates, func(u schedule.Update) bool { return reported[u.Name] }) {
			return false
		}
		batch, updates, bytes, slots = append(batch, w), updates+len(w.asked.Updates), bytes+w.bytes, slots+offered
		for _, update := range w.asked.Updates {
			reported[update.Name] = true
		}
		return true
	})
	return batch
}

// whileAnyWaits returns a context that ends when the last of the polls' callers has left.
func whileAnyWaits(batch []*waiter) (context.Context, func()) {
	if len(batch) == 1 {
		return batch[0].ctx, func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(batch[0].ctx))
	var left atomic.Int64
	var stops []func() bool
	for _, w := range batch {
		stops = append(stops, context.AfterFunc(w.ctx, func() {
			if left.Add(1) == int64(len(batch)) {
				cancel()
			}
		}))
	}
	return ctx, func() {
		for _, stop := range stops {
			stop()
		}
		cancel()
	}
}

func earliestDeadline(batch []*waiter) (earliest time.Time, limited bool) {
	for _, w := range batch {
		if deadline, has := w.ctx.Deadline(); has && (!limited || deadline.Before(earliest)) {
			earliest, limited = deadline, true
		}
	}
	return earliest, limited
}
