package wirecodec

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"
)

// ErrNoMemory means that other responses are using the whole memory budget for responses.
var ErrNoMemory = errors.New("other queries are using all the memory reserved for responses: try again later, or narrow the time range or the selector")

const (
	// freeShare is the memory that each call may use without counting against the limit, so that small responses never wait for large ones.
	freeShare = 128 << 10
	// passingShare is the maximum size of a response in the size class "ordinary". Such responses do not queue behind large ones, and
	// a quarter of the limit that all calls share is reserved for them.
	passingShare = 4 << 20
	// memoryWait is the total time that a call may wait for memory. After that it fails, and the client retries.
	memoryWait = time.Second
	// A call that needs at most beginningShare bytes has done little work, so refusing it is cheap. Such a call stops waiting for
	// memory once it is beginningAge old, so that the client gets the refusal within a second. But however old the call is, it may
	// wait for at least leastWait.
	beginningShare = 3 * passingShare
	beginningAge   = 800 * time.Millisecond
	leastWait      = 100 * time.Millisecond
)

// Memory limits the memory that the responses of a process take. A response counts from when it is built until it is sent, however
// slowly the client reads.
//
// The size of a response is not known in advance, so calls reserve memory step by step, and could deadlock waiting for each other. To
// prevent that, one call at a time may exceed the limit that all calls share. This shared limit is two fifths of the total memory. The
// rest is for the one call that exceeds the shared limit, and for garbage. The type growing explains how responses are admitted before
// they start to grow.
//
// A response that has been sent stays in memory until the next garbage collection, so it counts until then. A call that needs this
// memory triggers a GC.
type Memory struct {
	gc func()

	mu         sync.Mutex
	garbage    garbage
	bound      int64 // the limit that calls share; one call at a time (m.beyond) may exceed it
	used       int64 // bytes held by all calls, except for the one call that may exceed the limit (m.beyond)
	beyond     *Share
	growing    [classes]growing
	waiting    []*waiter
	refused    uint64
	collecting bool
	collected  time.Time
}

// waiter is a call's request for more memory.
type waiter struct {
	share *Share
	bytes int64
	// grows is set if the call may request more memory later.
	grows bool
	// collects is set if the request would fit after a garbage collection.
	collects bool
	ready    chan struct{} // closed when the memory is granted
}

// NewMemory returns a Memory with the given total size in bytes.
func NewMemory(bytes int64) *Memory {
	m := &Memory{gc: runtime.GC, bound: bytes * 2 / 5}
	usual := min(passingShare, m.bound/16)
	m.growing[ordinary] = growing{expected: usual, most: usual}
	m.growing[large] = growing{expected: m.room(bytes) * 2 / 5, most: bytes} // at first, two large responses may grow at once
	return m
}

// Used returns the bytes that responses hold, the number of calls waiting for memory, and the total number of calls refused.
func (m *Memory) Used() (bytes int64, waiting int, refused uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes = m.used
	if m.beyond != nil {
		bytes += m.beyond.held
	}
	return bytes, len(m.waiting), m.refused
}

// Share is the memory that one call's response holds. The methods of a nil Share do nothing.
type Share struct {
	memory *Memory
	free   int64 // how much of its uncounted allowance (freeShare) the call has left
	held   int64
	built  bool
	closed bool
	begun  time.Time
	class  class
	grew   time.Time
	waits  stopwatch
}

// stopwatch measures the time during which at least one goroutine of a call is waiting.
type stopwatch struct {
	parts  int
	since  time.Time
	before time.Duration
}

// start records that a goroutine starts waiting, and returns the time measured so far.
func (w *stopwatch) start() time.Duration {
	w.parts++
	if w.parts == 1 {
		w.since = time.Now()
	}
	return w.before + time.Since(w.since)
}

func (w *stopwatch) stop() {
	w.parts--
	if w.parts == 0 {
		w.before += time.Since(w.since)
	}
}

// Share returns the Share for a new call. The caller must close it.
func (m *Memory) Share() *Share { return &Share{memory: m, free: freeShare, begun: time.Now()} }

// TryTake is like Take, but returns false instead of waiting.
func (s *Share) TryTake(bytes int64) bool {
	if s == nil {
		return true
	}
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	w := waiter{share: s, bytes: bytes, grows: true}
	return w.mayPass() && w.take()
}

// Take reserves memory for a response that may grow further. It returns ErrNoMemory once the call has waited for a second in total, or
// sooner if the response is still small. If the context ends first, it returns the context's error.
func (s *Share) Take(ctx context.Context, bytes int64) error {
	return (&waiter{share: s, bytes: bytes, grows: true}).wait(ctx)
}

// TakeComplete is like Take, for data that has already been produced. It needs only free memory, and skips the admission check for
// growing responses.
func (s *Share) TakeComplete(ctx context.Context, bytes int64) error {
	return (&waiter{share: s, bytes: bytes}).wait(ctx)
}

func (w *waiter) wait(ctx context.Context) error {
	s := w.share
	if s == nil {
		return nil
	}
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.mayPass() && w.take() {
		return nil
	}
	w.ready = make(chan struct{})
	m.waiting = append(m.waiting, w)
	last := time.Now().Add(memoryWait - s.waits.start())
	served := w.sleep(ctx, min(time.Until(last), w.maxWait()))
	if !served && w.collects && m.used <= m.bound/2 { // the request would fit after a GC, so wait longer
		served = w.sleep(ctx, time.Until(last))
	}
	if served {
		return nil
	}
	m.waiting = slices.DeleteFunc(m.waiting, func(other *waiter) bool { return other == w })
	s.waits.stop()
	if err := ctx.Err(); err != nil {
		return err
	}
	m.refused++
	s.waits.before = 0
	// gRPC does not release responses on broken connections. Trigger a GC, which runs the cleanup functions that release their memory.
	if time.Since(m.collected) > memoryWait {
		m.collect()
	}
	return ErrNoMemory
}

// sleep waits with the lock released, and reports whether the memory was granted.
func (w *waiter) sleep(ctx context.Context, longest time.Duration) bool {
	m := w.share.memory
	over := time.NewTimer(longest)
	defer over.Stop()
	m.mu.Unlock()
	select {
	case <-w.ready:
	case <-over.C:
	case <-ctx.Done():
	}
	m.mu.Lock()
	m.serve() // a growing response may have stalled, which makes room for waiters
	return !slices.Contains(m.waiting, w)
}

// maxWait returns how long the call may wait for other calls to release memory. A call that waits only for a GC may wait longer.
func (w *waiter) maxWait() time.Duration {
	if s := w.share; w.grows && s.held+w.bytes <= beginningShare {
		return max(leastWait, beginningAge-time.Since(s.begun))
	}
	return memoryWait
}

// class returns the size class that the response will have once the memory is granted. The caller holds the lock.
func (w *waiter) class() class {
	s := w.share
	if !w.grows {
		return s.class
	}
	return max(s.class, classOf(s.held+w.bytes-s.free))
}

// mayPass reports whether the call may take memory ahead of the calls that are waiting. A call has to queue only if two things hold:
// the extra memory would move its response into a larger size class, and another call is already waiting for memory in that class. The
// caller holds the lock.
func (w *waiter) mayPass() bool {
	s, joins := w.share, w.class()
	return joins == s.class || s.memory.beyond == s ||
		!slices.ContainsFunc(s.memory.waiting, func(other *waiter) bool { return other.class() == joins })
}

// take reserves the memory if possible, and reports whether it did. The caller holds the lock.
func (w *waiter) take() bool {
	s, m := w.share, w.share.memory
	if s.closed {
		return true // the call has ended, so nothing needs to be counted
	}
	w.collects = false
	class := w.class()
	free := min(w.bytes, s.free)
	counted := w.bytes - free
	size := s.held + counted
	switch {
	case m.beyond == s || counted == 0:
	case class > s.class && !m.growing[class].admit(m.used-s.held, m.room(size)):
		return false
	case m.used+m.garbage.bytes()+counted <= m.room(size):
		m.used += counted
	case m.used+counted <= m.room(size):
		m.collect()
		w.collects = true
		return false
	case m.beyond != nil || m.used > m.bound: // compressed responses can push m.used above the limit
		return false
	case m.garbage.bytes() <= m.bound/8:
		m.beyond = s
		m.used -= s.held
	default:
		m.collect()
		w.collects = true
		return false
	}
	s.free -= free
	s.held = size
	m.grown(s, class)
	return true
}

// room returns the limit on the total memory of all responses that applies when a response of the given size asks for more. Large
// responses get a lower limit, so that some memory is always left for ordinary ones.
func (m *Memory) room(size int64) int64 {
	if size <= passingShare {
		return m.bound
	}
	return m.bound - m.bound/4
}

// Close releases the call's memory.
func (s *Share) Close() {
	if s == nil {
		return
	}
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if s.closed {
		return
	}
	s.closed = true
	m.growing[s.class].leave(s)
	if m.beyond == s {
		m.beyond = nil
	} else {
		m.used -= s.held
	}
	m.garbage.add(s.held)
	m.settle()
}

// keep shrinks the call's reservation to the size of its encoded response, which is all that the call needs until the response is
// sent. If this call was the one allowed to exceed the shared limit, and it now fits within that limit, another call may exceed the
// limit in its place.
func (s *Share) keep(bytes int64) {
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if s.closed {
		return
	}
	m.growing[s.class].leave(s)
	rest := max(0, s.held-bytes)
	s.held -= rest
	s.built = true
	m.garbage.add(rest)
	if m.beyond != s {
		m.used -= rest
	}
	m.settle()
}

// settle first looks at the one call that is allowed to exceed the shared limit. If that call's response is complete and fits within
// the limit, the call loses its special status. settle then grants memory to the waiting calls. The caller holds the lock.
func (m *Memory) settle() {
	if s := m.beyond; s != nil && s.built && m.used+s.held <= m.room(s.held) {
		m.beyond = nil
		m.used += s.held
	}
	m.serve()
}

// serve grants memory to all waiting calls that now fit, in order of arrival. The caller holds the lock.
func (m *Memory) serve() {
	m.waiting = slices.DeleteFunc(m.waiting, func(w *waiter) bool {
		if !w.take() {
			return false
		}
		w.share.waits.stop()
		close(w.ready)
		return true
	})
}

// collect starts a background GC, unless one is running, and then serves the waiting calls. The caller holds the lock.
func (m *Memory) collect() {
	if m.collecting {
		return
	}
	m.collecting = true
	m.garbage.markCollecting()
	go func() {
		m.gc()
		m.mu.Lock()
		defer m.mu.Unlock()
		m.collecting, m.collected = false, time.Now()
		m.garbage.beingFreed = 0
		m.serve()
	}()
}
