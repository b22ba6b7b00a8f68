package raft

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
	"uuid"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
)

const (
	// maxWaitingCommands limits the queue. Further commands are refused with ErrOverloaded.
	maxWaitingCommands = 8192
	// maxWaitingBytes limits the total size of the queued commands.
	maxWaitingBytes = 64 << 20
	// These limit the writes of one Raft entry. A command larger than maxEntryBytes is the only one of its lane.
	maxEntryCommands = 1024
	maxEntryBytes    = 1 << 20
	// maxEntriesInFlight is 1 because a group's throughput is limited by the number of entries, not by their size, so fuller entries
	// are better. With 16 callers, an entry was measured to carry 7 blocks with one entry in flight, and 4 blocks with two in flight.
	// One entry in flight added 50% more blocks per second.
	maxEntriesInFlight = 1
)

// sendEntry proposes one entry and waits until it is applied.
type sendEntry func(entry *raftlogv1.Entry) (*raftlogv1.Results, error)

// batcher combines the commands that arrive while an entry is in flight into the next entry. If no entry is in flight, a command is sent at once, unless the
// group is so busy that the batcher waits briefly for more segments (see linger.go).
type batcher struct {
	send    sendEntry
	now     func() time.Time
	metrics *groupMetrics
	tracing tracing
	pace    *pace.Pace
	commits commitTimes
	delays  pace.History

	mu       sync.Mutex
	waiting  []*proposal
	bytes    int
	inFlight int
	closed   bool
	idle     sync.Cond // signalled when inFlight falls to 0
	// enough is non-nil while the batcher waits for more segments. It is closed once the queue holds as many commands as expected says.
	enough   chan struct{}
	expected int
}

type proposal struct {
	ctx     context.Context
	command *raftlogv1.Command
	size    int
	lane    lane
	queued  time.Time
	// applied, if not nil, is called with the result, even if the caller has given up. Blocking in it would delay the group's other proposals.
	applied func(*raftlogv1.Result)
	done    chan outcome // capacity 1
}

type outcome struct {
	result *raftlogv1.Result
	err    error
}

func newBatcher(send sendEntry, now func() time.Time, metrics *groupMetrics, tracing tracing, pace *pace.Pace) *batcher {
	b := &batcher{send: send, now: now, metrics: metrics, tracing: tracing, pace: pace}
	b.idle.L = &b.mu
	return b
}

// propose waits for the command's result. If the context ends first, the command may still take effect.
func (b *batcher) propose(ctx context.Context, command *raftlogv1.Command, applied func(*raftlogv1.Result)) (*raftlogv1.Result, error) {
	p := &proposal{ctx: ctx, command: command, size: command.SizeVT(), applied: applied, done: make(chan outcome, 1)}
	p.lane = laneOf(ctx, command.GetKind())
	// An operator waits for a deletion, which pauses would make time out.
	if p.lane == bulk && command.GetKind() != raftlogv1.Kind_KIND_DELETE_TENANT || inBackground(ctx) {
		b.pace.Yield(ctx)
	}
	p.queued = time.Now()
	if err := b.enqueue(p); err != nil {
		return nil, err
	}
	select {
	case o := <-p.done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (b *batcher) enqueue(p *proposal) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return errClosing
	}
	if len(b.waiting) >= maxWaitingCommands || b.bytes+p.size > maxWaitingBytes {
		b.metrics.overloads.Inc()
		return fmt.Errorf("%w: %d commands with %d bytes are queued", fault.ErrOverloaded, len(b.waiting), b.bytes)
	}
	b.waiting = append(b.waiting, p)
	b.bytes += p.size
	b.metrics.queued.Inc()
	if len(b.waiting) >= b.expected || b.bytes >= maxEntryBytes || !p.isAdd() {
		b.stopLingering()
	}
	if b.inFlight < maxEntriesInFlight {
		b.inFlight++
		go b.drain()
	}
	return nil
}

// drain sends entries until the queue is empty. At most maxEntriesInFlight goroutines run it.
func (b *batcher) drain() {
	for {
		batch := b.take()
		if batch == nil {
			return
		}
		sent := time.Now()
		results, err := b.sendBatch(batch)
		if err == nil { // A group without a quorum must not slow the others down.
			b.noteDelay(batch, sent)
		}
		// Measure the queue before the callers get their results, because they may submit their next segments at once.
		enough := b.startLingering(batch)
		b.finish(batch, results, err)
		if enough != nil {
			b.linger(enough)
		}
	}
}

// take removes the proposals for the next entry from the queue. It drops those whose callers have given up, because such work
// would prolong an overload. If none are left, it decrements inFlight and returns nil.
func (b *batcher) take() []*proposal {
	b.mu.Lock()
	defer b.mu.Unlock()
	var batch []*proposal
	before := len(b.waiting)
	writes := room{commands: maxEntryCommands, bytes: maxEntryBytes}
	piece := room{commands: maxEntryCommands, bytes: pieceBytes * b.commits.pieceScale()}
	whole := piece.bytes
	b.waiting = slices.DeleteFunc(b.waiting, func(p *proposal) bool {
		switch {
		case p.ctx.Err() != nil:
		case p.lane == foreground && writes.admits(p.size),
			p.lane == background && piece.admits(p.size),
			p.lane == bulk && piece.admits(whole):
			batch = append(batch, p)
		default:
			return false
		}
		b.bytes -= p.size
		return true
	})
	b.metrics.queued.Sub(float64(before - len(b.waiting)))
	if len(b.waiting) == 0 {
		b.waiting = nil // release the backing array
	}
	if batch == nil {
		b.inFlight--
		if b.inFlight == 0 {
			b.idle.Broadcast()
		}
	}
	return batch
}

func (b *batcher) sendBatch(batch []*proposal) (*raftlogv1.Results, error) {
	entry := &raftlogv1.Entry{
		ProposedAt: uint64(b.now().UnixNano()),
		Commands:   make([]*raftlogv1.Command, len(batch)),
	}
	for i, p := range batch {
		entry.Commands[i] = p.command
		b.tracing.event(p.ctx, "entry sent", len(batch))
	}
	b.metrics.batch(batch)
	results, err := b.send(entry)
	if err == nil && len(results.GetResults()) != len(batch) {
		err = fmt.Errorf("%w: the Raft entry returned %d results for %d commands", fault.ErrAmbiguous, len(results.GetResults()), len(batch))
	}
	return results, err
}

// finish gives each proposal its result.
func (b *batcher) finish(batch []*proposal, results *raftlogv1.Results, err error) {
	for i, p := range batch {
		if err != nil {
			p.done <- outcome{err: err}
			continue
		}
		b.tracing.event(p.ctx, "entry applied", len(batch))
		if p.applied != nil {
			p.applied(results.Results[i])
		}
		p.done <- outcome{result: results.Results[i]}
	}
}

var errClosing = fmt.Errorf("%w: this replica is shutting down", fault.ErrNotReady)

// close refuses new commands, fails the queued ones, and waits until no entry is in flight. Queued commands are not sent,
// because the queue may be long and the disk may be full.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.stopLingering()
	for _, p := range b.waiting {
		p.done <- outcome{err: errClosing}
	}
	b.metrics.queued.Sub(float64(len(b.waiting)))
	b.waiting, b.bytes = nil, 0
	for b.inFlight > 0 {
		b.idle.Wait()
	}
}

// RequestIDBytes is the length of the id that all attempts of a command share.
const RequestIDBytes = 16

func NewRequestID() []byte {
	id := uuid.New()
	return id[:]
}
