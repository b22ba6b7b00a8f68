package wirecodec

import (
	"context"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
)

const (
	// freeShare is the memory that each call may use without counting against the limit, so that small responses never wait for large ones.
	freeShare = 128 << 10
	// ordinaryShare is the most memory that a response may take from the part for ordinary responses.
	ordinaryShare = 4 << 20
	// reservedShare is the memory that a call gets after it has waited. The largest response, of 100 MiB, takes this much.
	reservedShare = 175 << 20
)

// account names a counter of used memory.
type account int

const (
	// ordinary counts the responses that have a part of the memory to themselves, so that they need not queue behind large ones.
	ordinary account = iota
	// forClients and forRouters count the large responses to clients, and to routers in other processes.
	forClients
	forRouters
	// compressed counts the copies that gRPC has compressed; see Memory.Pool.
	compressed
	accounts
)

// Memory limits the memory that the responses of a process take. A response counts from when it is built until it is sent, however
// slowly the client reads. Responses may hold half of the memory, because Go lets its heap double before it collects garbage. A
// quarter of that half is for ordinary responses, and the rest is for large ones.
//
// The size of a response is not known in advance, so it takes memory as it grows. If it finds none, its call waits in a queue for
// enough memory to finish; see Share.Build and Memory.serve.
type Memory struct {
	gc                      func()
	ordinaryRoom, largeRoom int64

	mu   sync.Mutex
	used [accounts]int64
	// beyond holds the call that may exceed the limit, for the accounts forClients and forRouters.
	beyond    [accounts]*Share
	unlimited int64     // number of calls for which MayReceive has returned true without a reservation
	waiting   []*waiter // in the order in which they are served
	round     uint64    // round of the waiter that was served last
	moved     time.Time // when a waiter was last served, a call left beyond, or a collection was started for the waiters
	doublings int       // see stalledAfter
	refused   uint64
}

// NewMemory returns a Memory with the given total size in bytes.
func NewMemory(bytes int64) *Memory {
	return &Memory{gc: runtime.GC, ordinaryRoom: bytes / 8, largeRoom: bytes / 8 * 3}
}

// Used returns the bytes that responses hold, the number of calls waiting for memory, and the total number of calls refused.
func (m *Memory) Used() (bytes int64, waiting int, refused uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used[ordinary] + m.large(), len(m.waiting), m.refused
}

func (m *Memory) large() int64 { return m.used[forClients] + m.used[forRouters] + m.used[compressed] }

// Share is the memory that one call's response holds. The methods of a nil Share do nothing.
type Share struct {
	memory *Memory
	caller account // forClients or forRouters
	// pieces is the encoded response, if the handler has called Send.
	pieces mem.BufferSlice

	// The Memory's lock guards the other fields.
	taken     int64   // what the response has asked for
	held      int64   // what it is charged
	account   account // where it is charged
	reserved  int64
	unlimited bool // see Memory.unlimited
	restarts  bool // the call starts again if it lacks memory, so Take must not wait
	lacked    bool // the call has lacked memory since it last started
	closed    bool
	onRefusal func()
}

// Share returns the Share for a new call. The caller must close it.
func (m *Memory) Share() *Share { return &Share{memory: m, caller: forClients} }

// TryTake is like Take, but returns false instead of waiting.
func (s *Share) TryTake(bytes int64) bool {
	if s == nil {
		return true
	}
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	size := s.taken + bytes - freeShare
	switch {
	case s.closed || size <= s.held:
	case s.account == ordinary && size <= ordinaryShare && m.used[ordinary]-s.held+size <= m.ordinaryRoom && m.used[compressed] <= m.largeRoom:
		s.charge(ordinary, size)
	case m.beyond[s.caller] == s,
		s.account != ordinary && m.large()-s.held+size <= m.largeRoom,
		len(m.waiting) == 0 && m.large()+size <= m.largeRoom: // a response does not become large ahead of the queue
		s.charge(s.caller, size)
	default:
		s.lacked = true
		return false
	}
	s.taken += bytes
	return true
}

// charge replaces what the call holds. The caller holds the lock.
func (s *Share) charge(to account, bytes int64) {
	s.memory.used[s.account] -= s.held
	s.account, s.held = to, bytes
	s.memory.used[to] += bytes
}

// Take reserves memory for a response. If there is none, Take waits until shortly before the context's deadline, and then returns
// ErrNoMemory. If the context ends first, it returns the context's error. Within Build it returns ErrNoMemory at once.
func (s *Share) Take(ctx context.Context, bytes int64) error {
	for !s.TryTake(bytes) {
		if s.restartsNow() {
			return ErrNoMemory
		}
		if err := s.wait(ctx, "", time.Now().Add(longestWait), false); err != nil {
			return err
		}
	}
	return nil
}

func (s *Share) restartsNow() bool {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	return s.restarts
}

// TakeComplete is the same as Take.
func (s *Share) TakeComplete(ctx context.Context, bytes int64) error { return s.Take(ctx, bytes) }

// MayReceive reports whether the call may ask another process for a response of any size. Such a response takes memory before it can
// be counted, so only a few calls may do so without a reservation. A call that may not must ask for a limited size, and call
// Lack if that is not enough.
func (s *Share) MayReceive() bool {
	if s == nil {
		return true
	}
	m := s.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case s.unlimited || s.reserved > 0 || m.beyond[s.caller] == s:
	case !s.closed && len(m.waiting) == 0 && m.unlimited <= m.largeRoom/reservedShare:
		s.unlimited = true
		m.unlimited++
	default:
		return false
	}
	return true
}

// Lack records that the call needs more of this process's memory than it may have now. It returns the error to pass to Build.
func (s *Share) Lack() error {
	if s != nil {
		s.memory.mu.Lock()
		defer s.memory.mu.Unlock()
		s.lacked = true
	}
	return ErrNoMemory
}

// OnRefusal sets a function that is called if the call waits for memory in vain.
func (s *Share) OnRefusal(count func()) {
	if s != nil {
		s.memory.mu.Lock()
		defer s.memory.mu.Unlock()
		s.onRefusal = count
	}
}

// Close releases the call's memory.
func (s *Share) Close() {
	if s != nil {
		s.keep(0)
	}
}

// keep shrinks what the call holds to the size of its encoded response, which is all that it needs until the response is sent. The
// call takes no more memory afterwards.
func (s *Share) keep(bytes int64) {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	s.closed = true
	s.release(bytes)
	s.memory.serve()
}

// release ends the call's reservation and rights, and leaves it at most the given bytes. The caller holds the lock.
func (s *Share) release(kept int64) {
	m := s.memory
	s.charge(s.account, min(s.held, kept))
	if m.beyond[s.caller] == s {
		m.beyond[s.caller], m.moved = nil, time.Now()
	}
	if s.unlimited {
		m.unlimited--
	}
	s.reserved, s.unlimited = 0, false
}
