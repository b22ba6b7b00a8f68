// Package turns schedules reads of the store on the CPUs, so that long reads delay neither short reads nor writes. A read runs
// in turns (time slices), and needs a free slot for each turn.
//
//	Begin ─► short turn ─► long turn ─► long turn … ─► End
//	             └ most reads end here
//
// There is one slot per CPU for long turns, and two per CPU for short turns. While there are writes, each kind of turn leaves a
// quarter of the CPUs, and at least one, free for the writes. Reads that wait for the disk need no CPU, so extra slots are added while
// the process is idle.
//
// During its turn a long read regularly yields to the rest of the process: writes, Raft, and newly arrived calls.
//
// The cost of a read is not known in advance. So each read starts with a short turn, and continues in long turns if it needs
// more. Short turns have priority: a long turn ends as soon as a short one needs its slot. Within each kind,
//
//   - the tenant that has used the least time goes first;
//   - within a tenant, the read that has used the least time goes first, rounded to powers of two. So cheap reads do not wait for
//     expensive ones, and similar reads finish one after another instead of all at the end.
//
// Every eighth turn goes to the oldest read, so that no read starves. Once reads wait for seconds, the order changes; see
// congestion.go.
//
// Every second turn goes to a compaction job's read, if one waits (invariant queries-do-not-starve-compaction). Blocks that
// are not compacted make queries more expensive, so an overload that held up the workers would keep itself going.
//
// A read requests its next turn by calling AwaitTurn every few rows.
package turns

import (
	"context"
	"errors"
	"math/bits"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/statemachine"
)

const (
	shortTurn = time.Millisecond
	longTurn  = 10 * time.Millisecond
	// leastTurn is the minimum length of a turn, even if other reads wait, because switching costs time too.
	leastTurn = 500 * time.Microsecond
	// Writes count as active for the duration writing after the last one.
	writing = 50 * time.Millisecond
	// A long read yields the CPU after each time slice. The slice is 1/slicePart of the time that the last yield took, so that the
	// read makes progress even in a busy process. A slice lasts at least leastSlice and at most longestSlice.
	leastSlice, longestSlice = 250 * time.Microsecond, longTurn
	slicePart                = 4
	// savedMost limits the scheduling credit that a tenant builds up while its reads use less time than those of other tenants.
	savedMost = 100 * time.Millisecond
	// One in every oldestEach turns goes to the oldest waiting read.
	oldestEach = 8
)

// ErrSpent means that a read has used up its time limit.
var ErrSpent = errors.New("the read took too long")

type kind int

const (
	short kind = iota
	long
	kinds
)

// Turns schedules the reads of a node. Create it with New.
type Turns struct {
	processors func() int // Go changes their number when a container is resized
	most       int
	wrote      atomic.Int64
	now        func() time.Time
	yield      func()

	compactionStarved func() bool

	mu      sync.Mutex
	arrived uint64
	given   uint64
	counts  uint64 // calls of lateTenants
	// restUntil is the time before which no query gets a long turn.
	restUntil time.Time
	// sliceLeft is the unused part of the last long turn's time slice, with which the next long turn starts. In a busy
	// process a yield takes far longer than a small query, so a yield for each turn would let few queries through.
	sliceLeft time.Duration
	// jobHad is set if the last turn of a kind went to a job's read.
	jobHad  [kinds]bool
	disk    diskBound
	working [kinds]int
	waiting [kinds][]*Read
	hurry   atomic.Bool        // set while a short read waits for a slot that a long read holds
	tenants map[string]*tenant // the tenants that have reads in progress
	// level is the highest total read time that any tenant had used at the start of one of its turns. A tenant that becomes active starts from this value, so
	// that it is neither ahead of the other tenants nor behind them.
	level time.Duration
}

type tenant struct {
	name  string
	reads int
	had   time.Duration
	// unfinished is the time that its reads in progress have used.
	unfinished time.Duration
	// burst is its newest burst. chosenAt is the last turn at which one was chosen, and lateAt the last count at which
	// it had late reads.
	burst            *burst
	chosenAt, lateAt uint64
}

// New returns a scheduler that lets at most the given number of reads run at a time.
func New(most int) *Turns {
	return &Turns{processors: func() int { return runtime.GOMAXPROCS(0) }, most: most, now: time.Now, yield: yield,
		compactionStarved: func() bool { return false },
		disk:              diskBound{processorTime: processorTime, wantingCPU: wantingCPU}, tenants: map[string]*tenant{}}
}

// Wrote records a write, so that reads leave some CPUs free for a while.
func (t *Turns) Wrote() { t.wrote.Store(t.now().UnixNano()) }

// Working returns the number of reads that currently have a turn.
func (t *Turns) Working() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.working[short] + t.working[long]
}

// mayBegin reports whether a read of the given kind is waiting and a slot is free for it. The caller must hold the lock.
func (t *Turns) mayBegin(k kind) bool {
	if len(t.waiting[k]) == 0 || t.working[short]+t.working[long] >= t.most {
		return false
	}
	if t.onlyJobs(k) && !slices.ContainsFunc(t.waiting[k], func(r *Read) bool { return r.forJob }) {
		return false
	}
	now, processors := t.now(), t.processors()
	places := processors
	switch {
	case now.UnixNano()-t.wrote.Load() < int64(writing):
		places = besideWrites(processors)
	case k == short:
		places *= 2
	}
	return t.working[k] < places || t.working[k] < places+t.disk.more(now, min(places, processors), t.most)
}

// besideWrites returns the number of slots of each kind while there are writes.
func besideWrites(processors int) int { return max(1, processors-max(1, processors/4)) }

// Read is the context of one read. A single goroutine does the read's work, and must call AwaitTurn regularly.
type Read struct {
	context.Context
	turns   *Turns
	tenant  *tenant
	burst   *burst
	trial   *trial // nil unless other reads may wait for the end of its first turn
	allowed time.Duration
	number  uint64
	arrived time.Time
	kind    kind
	forJob  bool
	working bool
	spent   time.Duration // time used in completed turns
	begun   time.Time     // start of the current turn, moved forward by the time spent yielding
	slice   time.Duration // time into the current turn at which the read yields next
	turn    chan struct{}
	// fullTurns is set once its burst was chosen. Shorter turns would only add switches then.
	fullTurns bool
}

// Request describes a read.
type Request struct {
	Tenant string
	// Allowed limits the total time of the read's turns.
	Allowed time.Duration
	// ForJob marks a read of the sources of a compaction job.
	ForJob bool
	Like   Likeness
}

// Begin waits for the first turn of a read. If Begin succeeds, the caller must call End.
func (t *Turns) Begin(ctx context.Context, q Request) (*Read, error) {
	r := &Read{Context: ctx, turns: t, allowed: q.Allowed, forJob: q.ForJob, arrived: t.now(), turn: make(chan struct{}, 1)}
	t.mu.Lock()
	t.arrived++
	r.number = t.arrived
	r.tenant = t.tenants[q.Tenant]
	if r.tenant == nil {
		r.tenant = &tenant{name: q.Tenant, had: t.level}
		t.tenants[q.Tenant] = r.tenant
	}
	r.tenant.had = max(r.tenant.had, t.level-savedMost)
	r.tenant.reads++
	t.enqueue(r, q.Like)
	t.fill()
	t.mu.Unlock()
	if err := r.wait(); err != nil {
		r.End()
		return nil, err
	}
	return r, nil
}

// End finishes the read and frees its slot.
func (r *Read) End() {
	t := r.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	r.stop()
	r.awaitRest()
	r.tenant.unfinished -= r.spent
	r.tenant.reads--
	if r.tenant.reads == 0 {
		delete(t.tenants, r.tenant.name)
	}
	t.fill()
}

// Spent returns the total time of the read's turns so far.
func (r *Read) Spent() time.Duration {
	if !r.working {
		return r.spent
	}
	return r.spent + r.turns.now().Sub(r.begun)
}

// Value offers the read as the scheduler of all contexts that are derived from it.
func (r *Read) Value(key any) any {
	if key == (statemachine.SchedulerKey{}) {
		return statemachine.Scheduler(r)
	}
	return r.Context.Value(key)
}

// Err is the context's error, or ErrSpent. It never waits.
func (r *Read) Err() error {
	if err := r.Context.Err(); err != nil {
		return err
	}
	if r.working && r.Spent() > r.allowed {
		return ErrSpent
	}
	return nil
}

// Await calls AwaitTurn if the context belongs to a Read. Otherwise it returns the context's error, if any.
func Await(ctx context.Context) error {
	if r, ok := ctx.Value(statemachine.SchedulerKey{}).(statemachine.Scheduler); ok {
		return r.AwaitTurn()
	}
	return ctx.Err()
}

// AwaitTurn waits for the next turn if this one is over. It returns the context's error, or ErrSpent.
func (r *Read) AwaitTurn() error {
	if err := r.Context.Err(); err != nil {
		return err
	}
	if !r.working {
		return nil // after a failed Pause the read holds no slot
	}
	length := r.turns.now().Sub(r.begun)
	if r.spent+length > r.allowed {
		return ErrSpent
	}
	if length >= leastTurn && length >= r.length() {
		r.pass()
		return r.wait()
	}
	if r.kind == long && length >= r.slice {
		r.yield(length)
	}
	return nil
}

// yield lets other goroutines run, and sets the next slice. The parameter is the time used so far in this turn.
func (r *Read) yield(length time.Duration) {
	t := r.turns
	from := t.now()
	t.yield()
	others := t.now().Sub(from)
	r.begun, r.slice = r.begun.Add(others), length+min(max(others/slicePart, leastSlice), longestSlice)
}

// Pause frees the read's slot while the given function runs, and then waits for a new turn.
func (r *Read) Pause(wait func(context.Context) error) error {
	t := r.turns
	t.mu.Lock()
	r.stop()
	t.fill()
	t.mu.Unlock()
	if err := wait(r.Context); err != nil {
		return err
	}
	t.mu.Lock()
	t.waiting[r.kind] = append(t.waiting[r.kind], r)
	t.fill()
	t.mu.Unlock()
	return r.wait()
}

func (r *Read) length() time.Duration {
	switch {
	case r.kind == short:
		return shortTurn
	case r.turns.hurry.Load():
		return leastTurn
	case r.fullTurns:
		return longTurn
	default:
		return min(r.spent, longTurn)
	}
}

// pass ends the turn, and queues for the next one.
func (r *Read) pass() {
	t := r.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	r.endTrial(long)
	r.stop()
	r.kind = long
	t.waiting[long] = append(t.waiting[long], r)
	t.fill()
}

// stop ends the current turn and accounts for its time. The caller must hold the lock.
func (r *Read) stop() {
	r.endTrial(short)
	if !r.working {
		return
	}
	length := r.turns.now().Sub(r.begun)
	r.spent += length
	r.tenant.had += length
	r.tenant.unfinished += length
	r.burst.spent += length
	r.working = false
	r.turns.working[r.kind]--
	if r.kind == long {
		r.turns.sliceLeft = max(0, r.slice-length)
	}
	if r.kind == long && !r.forJob {
		r.turns.charge(length)
	}
}

// wait returns when it is the read's turn, or the context has ended.
func (r *Read) wait() error {
	select {
	case <-r.turn:
	default:
		select {
		case <-r.turn:
		case <-r.Context.Done():
			r.turns.leave(r)
			return r.Context.Err()
		}
	}
	r.begun = r.turns.now() // time spent waiting for a CPU does not count as work
	if r.kind == long && r.slice == 0 {
		r.yield(0) // without this yield, long reads that pass turns to each other would monopolize the CPU
	}
	return nil
}

// leave takes a read out of the queue.
func (t *Turns) leave(r *Read) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, other := range t.waiting[r.kind] {
		if other == r {
			t.take(r.kind, i)
			return
		}
	}
	// The read is not in the queue, because its turn has just started. End frees the slot.
}

func (t *Turns) take(k kind, i int) *Read {
	waiting := t.waiting[k]
	r := waiting[i]
	last := len(waiting) - 1
	waiting[i], waiting[last] = waiting[last], nil
	t.waiting[k] = waiting[:last]
	return r
}

// fill assigns the free slots to waiting reads. The caller must hold the lock.
func (t *Turns) fill() {
	for {
		shorts, longs := t.mayBegin(short), t.mayBegin(long)
		if !shorts && !longs {
			break
		}
		r := t.take(t.next(shorts, longs))
		t.working[r.kind]++
		t.jobHad[r.kind] = r.forJob
		if r.kind == long {
			r.slice = t.sliceLeft
			t.sliceLeft = 0
		}
		t.level = max(t.level, r.tenant.had)
		r.working, r.begun = true, t.now()
		r.turn <- struct{}{}
	}
	t.hurry.Store(len(t.waiting[short]) > 0 && t.working[short]+t.working[long] >= t.most)
}

// next picks the read that gets the next turn, and returns its kind and its index in that kind's queue.
func (t *Turns) next(shorts, longs bool) (kind, int) {
	k := short
	if !shorts {
		k = long
	}
	if !t.jobHad[k] || t.onlyJobs(k) {
		if i := t.first(k, (*Read).jobBefore); t.waiting[k][i].forJob {
			return k, i
		}
	}
	t.given++
	if late := t.lateTenants(k); late > 0 {
		return k, t.nextWhileLate(k, late)
	}
	if t.given%oldestEach != 0 {
		return k, t.first(k, (*Read).before)
	}
	first := t.first(k, (*Read).earlier)
	if shorts && longs && !t.onlyJobs(long) {
		if other := t.first(long, (*Read).earlier); t.waiting[long][other].earlier(t.waiting[short][first]) {
			return long, other
		}
	}
	return k, first
}

// first returns the index of the waiting read of a kind that sorts first, or -1 if no read waits.
func (t *Turns) first(k kind, before func(r, other *Read) bool) int {
	first := -1
	for i, r := range t.waiting[k] {
		if first < 0 || before(r, t.waiting[k][first]) {
			first = i
		}
	}
	return first
}

func (r *Read) earlier(other *Read) bool { return r.number < other.number }

func (r *Read) jobBefore(other *Read) bool {
	if r.forJob != other.forJob {
		return r.forJob
	}
	return r.earlier(other)
}

func (r *Read) before(other *Read) bool {
	if r.tenant != other.tenant && r.tenant.had != other.tenant.had {
		return r.tenant.had < other.tenant.had
	}
	if mine, others := r.rank(), other.rank(); mine != others {
		return mine < others
	}
	return r.number < other.number
}

// rank grows by one each time the read's used time doubles.
func (r *Read) rank() int { return bits.Len64(uint64(r.spent / shortTurn)) }
