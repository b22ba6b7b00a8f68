// Package turns shares out the processors among reads of the store, so that long ones
// hold up neither short ones nor writes.
//
//	Begin ─► short turn ─► long turn ─► long turn … ─► End
//	           └ most reads end here
//
// Each kind has places of its own: one for each processor, and two for short reads. While there are
// writes, each leaves them a quarter of the processors, at least one. Reads that wait for a disk need
// no processor: more of them have a turn while the process is idle.
//
// A long read works in slices, and between them lets all else in the process go first: writes,
// Raft, and calls that have just come in.
//
// Nobody can tell from a read's text what it costs. So each begins as a short one, and
// one that has used up a short turn goes on in long ones. Short turns come first: a long one
// ends as soon as a short one needs its place. Among reads of one kind
//
//   - the tenant that had the least time so far comes first;
//   - of one tenant, the read that had the least, in powers of two: what is nearly done
//     does not wait for what has just begun to be long, and those that are alike end one
//     after the other, not all at the end.
//
// Each eighth turn goes to whoever came first, so that nobody waits for ever.
//
// A read asks for its next turn by calling AwaitTurn, which it does every few rows.
package turns

import (
	"context"
	"errors"
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	shortTurn = time.Millisecond
	longTurn  = 10 * time.Millisecond
	// What a turn lasts at least, whoever waits: a change takes time, too.
	leastTurn = 500 * time.Microsecond
	// Writes count as under way for so long after the last one.
	writing = 50 * time.Millisecond
	// How long a long read works before it yields. If others then take long, its next slice is a
	// part of that time, so that it ends however busy the process is.
	leastSlice, longestSlice = 250 * time.Microsecond, 2500 * time.Microsecond
	slicePart                = 4
	// What a tenant saves up at most while it takes less than others.
	savedMost = 100 * time.Millisecond
	// Of so many turns one goes to the read that came first.
	oldestEach = 8
)

// ErrSpent ends a read that had all the time that a read may have.
var ErrSpent = errors.New("the read took too long")

type kind int

const (
	short kind = iota
	long
	kinds
)

// Turns has the reads of a node. Use New.
type Turns struct {
	processors, most int
	wrote            atomic.Int64
	now              func() time.Time
	yield            func()

	mu      sync.Mutex
	arrived uint64
	given   uint64
	disk    diskBound
	working [kinds]int
	waiting [kinds][]*Read
	hurry   atomic.Bool        // a short read waits for a place that a long one has
	tenants map[string]*tenant // those that have reads
	// What the tenant had whose turn began last: one that comes later begins with it,
	// neither owed for the past nor in debt.
	level time.Duration
}

type tenant struct {
	name  string
	reads int
	had   time.Duration
}

// New lets at most so many reads work at a time.
func New(most int) *Turns {
	return &Turns{processors: runtime.GOMAXPROCS(0), most: most, now: time.Now, yield: yield, disk: diskBound{processorTime: processorTime}, tenants: map[string]*tenant{}}
}

// Wrote says that there are writes.
func (t *Turns) Wrote() { t.wrote.Store(t.now().UnixNano()) }

// Working is the number of reads whose turn it is.
func (t *Turns) Working() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.working[short] + t.working[long]
}

// Waiting is the number of reads that wait for a turn.
func (t *Turns) Waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting[short]) + len(t.waiting[long])
}

// mayBegin tells whether a read of a kind waits, and has a place. It requires the lock.
func (t *Turns) mayBegin(k kind) bool {
	if len(t.waiting[k]) == 0 || t.working[short]+t.working[long] >= t.most {
		return false
	}
	now, places := t.now(), t.processors
	switch {
	case now.UnixNano()-t.wrote.Load() < int64(writing):
		places = max(1, places-max(1, places/4))
	case k == short:
		places *= 2
	}
	return t.working[k] < places || t.working[k] < places+t.disk.more(now, min(places, t.processors), t.most)
}

// Read is the context of one read. Whoever works for the read, and only that one
// goroutine, must call AwaitTurn now and then: it returns when the read may go on.
type Read struct {
	context.Context
	turns   *Turns
	tenant  *tenant
	allowed time.Duration
	number  uint64
	kind    kind
	working bool
	spent   time.Duration // in turns that ended
	begun   time.Time     // of this turn; later by the time that others had meanwhile
	slice   time.Duration // of this turn, after which it yields next
	turn    chan struct{}
}

// Begin waits for the first turn of a tenant's read, which may work for no longer than
// allowed. End must follow if there is no error.
func (t *Turns) Begin(ctx context.Context, name string, allowed time.Duration) (*Read, error) {
	r := &Read{Context: ctx, turns: t, allowed: allowed, turn: make(chan struct{}, 1)}
	t.mu.Lock()
	t.arrived++
	r.number = t.arrived
	if r.tenant = t.tenants[name]; r.tenant == nil {
		r.tenant = &tenant{name: name, had: t.level}
		t.tenants[name] = r.tenant
	}
	r.tenant.had = max(r.tenant.had, t.level-savedMost)
	r.tenant.reads++
	t.waiting[short] = append(t.waiting[short], r)
	t.fill()
	t.mu.Unlock()
	if err := r.wait(); err != nil {
		r.End()
		return nil, err
	}
	return r, nil
}

// End gives the turn to others.
func (r *Read) End() {
	t := r.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	r.stop()
	if r.tenant.reads--; r.tenant.reads == 0 {
		delete(t.tenants, r.tenant.name)
	}
	t.fill()
}

// Spent is the time that the read had.
func (r *Read) Spent() time.Duration {
	if !r.working {
		return r.spent
	}
	return r.spent + r.turns.now().Sub(r.begun)
}

// The state machine asserts this interface, which it cannot import.
var _ interface{ AwaitTurn() error } = (*Read)(nil)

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

// Await is AwaitTurn if the context is a Read, and the context's Err otherwise.
func Await(ctx context.Context) error {
	if r, ok := ctx.(*Read); ok {
		return r.AwaitTurn()
	}
	return ctx.Err()
}

// AwaitTurn waits for the next turn if this one is over. It returns the context's error, or ErrSpent. The state machine
// finds this method by its name, so it must get the Read itself, and not a context derived from it.
func (r *Read) AwaitTurn() error {
	if err := r.Context.Err(); err != nil {
		return err
	}
	if !r.working {
		return nil // who pauses in vain has no turn to end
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

// yield ends a slice, after so much of the turn.
func (r *Read) yield(length time.Duration) {
	t := r.turns
	from := t.now()
	t.yield()
	others := t.now().Sub(from)
	r.begun, r.slice = r.begun.Add(others), length+min(max(others/slicePart, leastSlice), longestSlice)
}

// Pause lets others work while the function waits for something.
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
	default:
		return min(r.spent, longTurn)
	}
}

// pass ends the turn, and queues for the next one.
func (r *Read) pass() {
	t := r.turns
	t.mu.Lock()
	defer t.mu.Unlock()
	r.stop()
	r.kind = long
	t.waiting[long] = append(t.waiting[long], r)
	t.fill()
}

// stop requires the lock.
func (r *Read) stop() {
	if !r.working {
		return
	}
	length := r.turns.now().Sub(r.begun)
	r.spent += length
	r.tenant.had += length
	r.working = false
	r.turns.working[r.kind]--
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
	r.begun = r.turns.now() // waiting for a processor is no work
	if r.kind == long {
		r.yield(0) // reads that hand turns to each other would keep it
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
	// Its turn has just begun, and ends with the read.
}

func (t *Turns) take(k kind, i int) *Read {
	waiting := t.waiting[k]
	r := waiting[i]
	last := len(waiting) - 1
	waiting[i], waiting[last] = waiting[last], nil
	t.waiting[k] = waiting[:last]
	return r
}

// fill gives free places away. It requires the lock.
func (t *Turns) fill() {
	for {
		shorts, longs := t.mayBegin(short), t.mayBegin(long)
		if !shorts && !longs {
			break
		}
		r := t.take(t.next(shorts, longs))
		t.working[r.kind]++
		t.level = max(t.level, r.tenant.had)
		r.working, r.begun = true, t.now()
		r.turn <- struct{}{}
	}
	t.hurry.Store(len(t.waiting[short]) > 0 && t.working[short]+t.working[long] >= t.most)
}

// next finds who is most entitled among the kinds that may begin, by kind and place in the queue.
func (t *Turns) next(shorts, longs bool) (kind, int) {
	k := short
	if !shorts {
		k = long
	}
	if t.given++; t.given%oldestEach != 0 {
		return k, t.first(k, (*Read).before)
	}
	first := t.first(k, (*Read).earlier)
	if shorts && longs {
		if other := t.first(long, (*Read).earlier); t.waiting[long][other].earlier(t.waiting[short][first]) {
			return long, other
		}
	}
	return k, first
}

// first is -1 if nobody waits.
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

func (r *Read) before(other *Read) bool {
	if r.tenant != other.tenant && r.tenant.had != other.tenant.had {
		return r.tenant.had < other.tenant.had
	}
	if mine, others := r.rank(), other.rank(); mine != others {
		return mine < others
	}
	return r.number < other.number
}

// rank grows with each doubling of what the read had.
func (r *Read) rank() int { return bits.Len64(uint64(r.spent / shortTurn)) }
