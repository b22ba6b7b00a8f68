package wirecodec

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"
)

// ErrNoMemory means that other answers have all the memory that there is for them.
var ErrNoMemory = errors.New("the answers to other questions take all memory that there is for them: try again later, or narrow the time range or the selector")

const (
	// What each call may have without being counted: small answers never wait for
	// large ones.
	freeShare = 128 << 10
	// Up to here an answer is ordinary: it does not wait in line with larger ones, and takes of a
	// quarter that these leave alone.
	passingShare = 4 << 20
	// How long a call waits for memory, in however many steps. Who asked will ask again.
	memoryWait = time.Second
	// A call that wants no more than this has little to lose. It waits until it is so old, so that
	// its refusal arrives within a second, but a little in any case.
	beginningShare = 3 * passingShare
	beginningAge   = 800 * time.Millisecond
	leastWait      = 100 * time.Millisecond
)

// Memory bounds what the answers of a process take, from when they are built until
// they are sent, however slowly the client takes them.
//
// An answer's size is not known before it is built, so calls take more and more. Were
// all of them to wait for each other, none would end. So one at a time goes on beyond the
// bound: two fifths are for all, the rest is kept for that one and for what is about to be
// collected. Which answers may begin to grow at all, growing decides.
//
// What was sent still is in memory until the garbage collector takes it. So it counts until
// then, and who needs it sends for the collector.
type Memory struct {
	gc func()

	mu         sync.Mutex
	garbage    garbage
	bound      int64 // of all but the one beyond
	used       int64 // by all but the one beyond
	beyond     *Share
	growing    [classes]growing
	waiting    []*waiter
	refused    uint64
	collecting bool
	collected  time.Time
}

// waiter is a call that wants more.
type waiter struct {
	share *Share
	bytes int64
	// More may follow.
	grows bool
	// There would be room, but for garbage.
	collects bool
	ready    chan struct{} // closed when it has them
}

// NewMemory makes a memory of so many bytes.
func NewMemory(bytes int64) *Memory {
	m := &Memory{gc: runtime.GC, bound: bytes * 2 / 5}
	usual := min(passingShare, m.bound/16)
	m.growing[ordinary] = growing{expected: usual, most: usual}
	m.growing[large] = growing{expected: m.room(bytes) * 2 / 5, most: bytes} // two at first
	return m
}

// Used is what answers take; Waiting how many calls wait for more; Refused how many
// have waited in vain.
func (m *Memory) Used() (bytes int64, waiting int, refused uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes = m.used
	if m.beyond != nil {
		bytes += m.beyond.held
	}
	return bytes, len(m.waiting), m.refused
}

// Share is what the answer of one call takes. All methods of nil do nothing.
type Share struct {
	memory *Memory
	free   int64 // left of what is not counted
	held   int64
	built  bool
	closed bool
	begun  time.Time
	class  class
	grew   time.Time
	waits  stopwatch
}

// stopwatch counts the time in which any part of a call waits.
type stopwatch struct {
	parts  int
	since  time.Time
	before time.Duration
}

// start returns what was counted so far.
func (w *stopwatch) start() time.Duration {
	if w.parts++; w.parts == 1 {
		w.since = time.Now()
	}
	return w.before + time.Since(w.since)
}

func (w *stopwatch) stop() {
	if w.parts--; w.parts == 0 {
		w.before += time.Since(w.since)
	}
}

// Share begins a call. Close must follow.
func (m *Memory) Share() *Share { return &Share{memory: m, free: freeShare, begun: time.Now()} }

// TryTake is Take that does not wait: it reports false instead.
func (s *Share) TryTake(bytes int64) bool {
	if s == nil {
		return true
	}
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	w := waiter{share: s, bytes: bytes, grows: true}
	return w.mayPass() && w.take()
}

// Take counts bytes of an answer that may grow further. Once the call has waited for a second in all, or
// less if it has little yet, it returns ErrNoMemory; or the context's error.
func (s *Share) Take(ctx context.Context, bytes int64) error {
	return (&waiter{share: s, bytes: bytes, grows: true}).wait(ctx)
}

// TakeComplete is Take for bytes whose work is done: they need only room.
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
	served := w.sleep(ctx, min(time.Until(last), w.patience()))
	if !served && w.collects && m.used <= m.bound/2 { // no overload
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
	// gRPC loses answers of connections that were cut: the collector finds them.
	if time.Since(m.collected) > memoryWait {
		m.collect()
	}
	return ErrNoMemory
}

// sleep lets go of the lock meanwhile, and reports whether the bytes came.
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
	m.serve() // an answer may have stalled meanwhile
	return !slices.Contains(m.waiting, w)
}

// patience is how long the call may wait this time, unless it is for the garbage collector.
func (w *waiter) patience() time.Duration {
	if s := w.share; w.grows && s.held+w.bytes <= beginningShare {
		return max(leastWait, beginningAge-time.Since(s.begun))
	}
	return memoryWait
}

// class is that of the answer once it has the bytes. It requires the lock.
func (w *waiter) class() class {
	s := w.share
	if !w.grows {
		return s.class
	}
	return max(s.class, classOf(s.held+w.bytes-s.free))
}

// mayPass tells whether the call may have more although others wait: only those who want to join a class
// are in line. It requires the lock.
func (w *waiter) mayPass() bool {
	s, joins := w.share, w.class()
	return joins == s.class || s.memory.beyond == s ||
		!slices.ContainsFunc(s.memory.waiting, func(other *waiter) bool { return other.class() == joins })
}

// take requires the lock.
func (w *waiter) take() bool {
	s, m := w.share, w.share.memory
	if s.closed {
		return true // nobody waits for the answer any more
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
	case m.beyond != nil || m.used > m.bound: // with compressed answers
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

// room is what answers of a size may take together.
func (m *Memory) room(size int64) int64 {
	if size <= passingShare {
		return m.bound
	}
	return m.bound - m.bound/4
}

// Close gives back what the call took.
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

// keep gives back all but what the encoded answer takes, since it only waits to be sent. If
// there is room for that, another call may go beyond the bound.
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

// settle lets another call go beyond the bound if the answer of the one that did is built, and
// there is room for it; then it serves those who wait. It requires the lock.
func (m *Memory) settle() {
	if s := m.beyond; s != nil && s.built && m.used+s.held <= m.room(s.held) {
		m.beyond = nil
		m.used += s.held
	}
	m.serve()
}

// serve gives those who wait what they can have, the first first. It requires the lock.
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

// collect frees what was sent, for those who wait. It requires the lock.
func (m *Memory) collect() {
	if m.collecting {
		return
	}
	m.collecting = true
	m.garbage.doom()
	go func() {
		m.gc()
		m.mu.Lock()
		defer m.mu.Unlock()
		m.collecting, m.collected = false, time.Now()
		m.garbage.doomed = 0
		m.serve()
	}()
}
