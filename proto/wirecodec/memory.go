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
	// Up to here an answer takes memory although others wait for some, and of a quarter that
	// larger ones leave alone.
	passingShare = 4 << 20
	// How long a call waits for memory, in however many steps. Who asked will ask again.
	memoryWait = time.Second
	// A call that wants no more than this has little to lose. It waits until it is so old, so that
	// its refusal arrives within a second; but for a collection of garbage in any case.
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
// collected.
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
	large      largeAnswers
	waiting    []*waiter
	refused    uint64
	collecting bool
	collected  time.Time
}

// waiter is a call that waits for more.
type waiter struct {
	share *Share
	bytes int64
	ready chan struct{} // closed when it has them
}

// NewMemory makes a memory of so many bytes.
func NewMemory(bytes int64) *Memory {
	m := &Memory{gc: runtime.GC, bound: bytes * 2 / 5}
	m.large.expected = m.room(bytes) / 2 // two at first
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
	grew   time.Time // zero until it is large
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
	return s.mayPass(bytes) && s.take(bytes)
}

// Take counts bytes of the answer. Once the call has waited for a second in all, or less if it has
// little yet, it returns ErrNoMemory; or the context's error.
func (s *Share) Take(ctx context.Context, bytes int64) error {
	if s == nil {
		return nil
	}
	m := s.memory
	m.mu.Lock()
	if s.mayPass(bytes) && s.take(bytes) {
		m.mu.Unlock()
		return nil
	}
	w := &waiter{s, bytes, make(chan struct{})}
	m.waiting = append(m.waiting, w)
	over := time.NewTimer(min(memoryWait-s.waits.start(), s.patience(bytes)))
	m.mu.Unlock()
	defer over.Stop()
	fault := ErrNoMemory
	select {
	case <-w.ready:
		return nil
	case <-over.C:
	case <-ctx.Done():
		fault = ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serve() // an answer may have stalled meanwhile
	at := slices.Index(m.waiting, w)
	if at < 0 { // it has just got them
		return nil
	}
	m.waiting = slices.Delete(m.waiting, at, at+1)
	s.waits.stop()
	if fault == ErrNoMemory {
		m.refused++
		s.waits.before = 0
		// gRPC loses answers of connections that were cut: the collector finds them.
		if time.Since(m.collected) > memoryWait {
			m.collect()
		}
	}
	return fault
}

// patience is how long the call may wait this time. It requires the lock.
func (s *Share) patience(bytes int64) time.Duration {
	if s.held+bytes > beginningShare {
		return memoryWait
	}
	return max(leastWait, beginningAge-time.Since(s.begun))
}

// mayPass tells whether the call may have more although others wait: what is small may, and
// what is large already; who is about to be large is in line. It requires the lock.
func (s *Share) mayPass(bytes int64) bool {
	m := s.memory
	return len(m.waiting) == 0 || s.held+bytes <= passingShare || s.large() || m.beyond == s
}

// take requires the lock.
func (s *Share) take(bytes int64) bool {
	m := s.memory
	if s.closed {
		return true // nobody waits for the answer any more
	}
	free := min(bytes, s.free)
	counted := bytes - free
	size := s.held + counted
	switch {
	case m.beyond == s || counted == 0:
	case size > passingShare && !s.large() && !m.large.admit(size, m.room(size)):
		return false
	case m.used+m.garbage.bytes()+counted <= m.room(size):
		m.used += counted
	case m.used+counted <= m.room(size):
		m.collect()
		return false
	case m.beyond != nil || m.used > m.bound: // with compressed answers
		return false
	case m.garbage.bytes() <= m.bound/8:
		m.beyond = s
		m.used -= s.held
	default:
		m.collect()
		return false
	}
	s.free -= free
	if s.held = size; size > passingShare && !s.built {
		m.large.grown(s)
	}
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
	m.large.ended(s)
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
	m.large.ended(s)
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
		if !w.share.take(w.bytes) {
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
