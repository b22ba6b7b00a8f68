package raft

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// roundsMax is the number of ReadIndex rounds that a replica runs at a time. It bounds the messages of a busy replica,
// whose reads then wait for about a quarter of a round.
const roundsMax = 4

// barrier runs the ReadIndex rounds of a replica. A read starts a round at once, unless the limit of rounds is reached.
// Reads then share the round that starts as soon as another ends. With a limit of two:
//
//	reads     a   b  c d e
//	rounds    |──1────────|──3────────|      a: 1   b: 2   c, d, e: 3
//	              |──2────────|
//
// A read may only join a round that starts after the read arrived. A round that is already running may have fetched a commit index
// that does not include a write which the reader already knows of.
type barrier struct {
	// ask runs one ReadIndex round for the given number of reads. It returns dragonboat's completed request, with which they can query the replica.
	ask   func(reads int) (*dragonboat.RequestState, error)
	limit int

	mu      sync.Mutex
	running int
	closed  bool
	next    *round   // the round that has not started yet; nil if no read waits
	begun   []*round // the rounds without a result, oldest first
	done    sync.WaitGroup
}

// round is one ReadIndex round: a single confirmation of the leadership, shared by any number of reads.
type round struct {
	reads int // number of reads that joined; guarded by the barrier's lock until the round starts
	ended chan struct{}
	// request and err are set before ended is closed. The request is never released to dragonboat's pool, because the readers use it
	// at different times.
	request *dragonboat.RequestState
	err     error
}

// wait blocks until a round that started after the call has ended.
func (b *barrier) wait(ctx context.Context) (*dragonboat.RequestState, error) {
	r := b.join()
	select {
	case <-r.ended:
		return r.request, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (b *barrier) join() *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		ended := make(chan struct{})
		close(ended)
		return &round{ended: ended, err: fmt.Errorf("%w: this replica is shutting down", fault.ErrNotReady)}
	}
	if b.next == nil {
		b.next = &round{ended: make(chan struct{})}
		if b.running < b.limit {
			b.running++
			burst := b.running > 1
			b.done.Go(func() { b.run(burst) })
		}
	}
	b.next.reads++
	return b.next
}

// run runs rounds until no read is waiting.
func (b *barrier) run(burst bool) {
	if burst {
		runtime.Gosched() // Reads that already wait for a CPU, such as the rest of a burst, can then share the round.
	}
	for r := b.begin(); r != nil; r = b.begin() {
		request, err := b.ask(r.reads)
		b.end(r, request, err)
	}
}

// end gives a round's result to its reads. A success also serves the rounds that began earlier, because dragonboat
// never answers a follower's round that was confirmed by the heartbeat of a later one.
func (b *barrier) end(r *round, request *dragonboat.RequestState, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	first, last := 0, slices.Index(b.begun, r)
	if last < 0 {
		return
	}
	if err != nil {
		first = last
	}
	for _, served := range b.begun[first : last+1] {
		served.request = request
		served.err = err
		close(served.ended)
	}
	b.begun = slices.Delete(b.begun, first, last+1)
}

// begin takes the next round. Reads that arrive later cannot join it. If there is none, the caller must return.
func (b *barrier) begin() *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.next
	b.next = nil
	if r == nil {
		b.running--
	} else {
		b.begun = append(b.begun, r)
	}
	return r
}

// state reports whether a round is running, and how many reads wait for the next one.
func (b *barrier) state() (runs bool, waiting int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next != nil {
		waiting = b.next.reads
	}
	return b.running > 0, waiting
}

// close refuses new reads. Reads that are already waiting still get their round.
func (b *barrier) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
}

// drain waits until no round is running. Call it only after calling close and stopping the replica. Stopping the replica makes nearly
// all remaining rounds fail at once.
func (b *barrier) drain() { b.done.Wait() }

// readIndexTimeout returns the timeout of a ReadIndex round. It is longer than an election. Reads that have waited
// this long are retried on another replica.
func readIndexTimeout(rtt time.Duration) time.Duration { return max(time.Second, 40*rtt) }

// indexer is the part of dragonboat's node host that runs ReadIndex rounds.
type indexer interface {
	ReadIndex(shardID uint64, timeout time.Duration) (*dragonboat.RequestState, error)
}

// readIndex runs one ReadIndex round for a number of reads. It uses its own timer, because dragonboat's clock stops while the
// disk hangs, and because dragonboat may drop requests while the replica stops.
//
// Raft does not resend a request that a broken connection has lost, so the round does that once, after a quarter of its
// time. The first request may merely be slow, so its response still counts.
func (g *Replica) readIndex(reads int) (*dragonboat.RequestState, error) {
	g.metrics.round(reads)
	over := time.NewTimer(g.roundTimeout / 4)
	defer over.Stop()
	var slow *dragonboat.RequestState
	var slowResult <-chan dragonboat.RequestResult
	for deadline := time.Now().Add(g.roundTimeout); ; {
		left := time.Until(deadline)
		if left < g.roundTimeout/10 { // dragonboat needs a timeout of at least one tick
			return nil, fmt.Errorf("group %d: leaders change too fast to confirm the read: %w", g.GroupID, fault.ErrNotReady)
		}
		another := g.leader.another()
		request, err := g.indexer.ReadIndex(g.GroupID, left)
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", g.GroupID, fromRaft(err))
		}
		select {
		case outcome := <-request.ResultC():
			return request, g.roundError(outcome)
		case outcome := <-slowResult:
			return slow, g.roundError(outcome)
		case <-another:
			// The request to the old leader may be lost, so send a new one.
			slowResult = nil
		case <-over.C:
			if slow != nil || time.Until(deadline) < g.roundTimeout/10 {
				return nil, g.unconfirmed()
			}
			slow, slowResult = request, request.ResultC()
			over.Reset(time.Until(deadline))
		}
	}
}

func (g *Replica) roundError(outcome dragonboat.RequestResult) error {
	switch {
	case outcome.Completed():
		return nil
	case outcome.Dropped():
		return fmt.Errorf("group %d has no leader: %w", g.GroupID, fault.ErrNotReady)
	case outcome.Timeout():
		return g.unconfirmed()
	default:
		return fmt.Errorf("group %d is stopping: %w", g.GroupID, fault.ErrNotReady)
	}
}

func (g *Replica) unconfirmed() error {
	return fmt.Errorf("group %d: no leader confirmed the read within %s: %w", g.GroupID, g.roundTimeout, fault.ErrNotReady)
}
