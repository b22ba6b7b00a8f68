// Package compactions decides when a Pebble store may compact.
package compactions

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Scheduler lets one Pebble store run as many compactions at a time as its options
// allow, as the scheduler does that Pebble brings along. That one looks ten times a
// second whether more are allowed; this one does so only while compactions run or rest (see Pace), since
// a store where none runs is granted the next when it asks. So stores at rest wake no
// processor, which is a good part of what a node at rest takes.
//
// It can also keep a store that was just opened from compacting for a while: what was left
// to compact at the end of the last process would take processors from who waits for the
// start to end. What the start itself needs is not held back: see Open.
//
// A Scheduler serves the store that it is given to in pebble.Options, once. It may be
// used concurrently, as Pebble does.
type Scheduler struct {
	db    pebble.DBForCompaction
	after time.Duration
	look  *time.Timer // grants what became allowed while compactions run
	begin *time.Timer // ends a time without compactions
	pace  Pace

	mu       sync.Mutex
	held     bool // nothing may run yet
	gathered int  // flushes since it is held for them
	// Until when what the store calls optional waits.
	resting  time.Time
	running  int  // compactions that run, or are being offered
	deferred bool // such a compaction waits
	granting bool
	again    bool // something changed since the grants began
	closed   bool
	settled  sync.Cond // signalled when granting ends
}

var (
	_ pebble.CompactionScheduler   = (*Scheduler)(nil)
	_ pebble.CompactionGrantHandle = (*Scheduler)(nil)
)

// How often to look, while compactions run, whether more are allowed.
const lookEvery = 100 * time.Millisecond

// New returns a scheduler for one store, which compacts nothing until it was open for the
// duration.
func New(after time.Duration) *Scheduler {
	s := &Scheduler{after: after}
	s.settled.L = &s.mu
	s.look = time.AfterFunc(time.Hour, s.grant)
	s.look.Stop()
	s.begin = time.AfterFunc(time.Hour, s.release)
	s.begin.Stop()
	return s
}

// Open opens a store that compacts nothing until it was open for the duration, unless writes
// have to wait for that. Each start may leave a table more in L0, so a process that crashes again
// and again comes near the number at which they do.
func Open(dir string, options *pebble.Options, after time.Duration) (*pebble.DB, error) {
	return OpenPaced(dir, options, after, Pace{})
}

// OpenPaced is Open of a store that compacts at a pace.
func OpenPaced(dir string, options *pebble.Options, after time.Duration, pace Pace) (*pebble.DB, error) {
	s := New(after)
	s.pace = pace
	options.Experimental.CompactionScheduler = s
	// Not by AddEventListener, which silences what Pebble does about events that nobody listens to.
	listener := *options.EventListener
	listener.WriteStallBegin = both(func(pebble.WriteStallBeginInfo) { s.pressed() }, listener.WriteStallBegin)
	listener.FlushEnd = both(s.flushed, listener.FlushEnd)
	listener.CompactionEnd = both(s.compacted, listener.CompactionEnd)
	options.EventListener = &listener
	db, err := pebble.Open(dir, options)
	if err == nil && after > 0 && int(db.Metrics().Levels[0].Sublevels) >= options.L0StopWritesThreshold/2 {
		s.pressed()
	}
	return db, err
}

// both calls one function, and another if there is one.
func both[T any](first, second func(T)) func(T) {
	if second == nil {
		return first
	}
	return func(info T) {
		first(info)
		second(info)
	}
}

// Register implements pebble.CompactionScheduler.
func (s *Scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	if s.after > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.held = true
		s.begin.Reset(s.after)
	}
}

// release lets compactions begin.
func (s *Scheduler) release() {
	s.mu.Lock()
	s.held, s.gathered = false, 0
	s.mu.Unlock()
	s.grant()
}

// pressed lets compactions begin, if they are held back: writes wait for them, or soon will.
// The store may call it under its lock.
func (s *Scheduler) pressed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held && !s.closed {
		s.begin.Reset(0)
	}
}

// Unregister implements pebble.CompactionScheduler. After it nothing is granted.
func (s *Scheduler) Unregister() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.look.Stop()
	s.begin.Stop()
	for s.granting {
		s.settled.Wait()
	}
}

// TrySchedule implements pebble.CompactionScheduler. The store keeps what is refused,
// and calls this under its lock: a grant that comes after the refusal finds it.
func (s *Scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.held {
		return false, nil
	}
	if s.running >= s.db.GetAllowedWithoutPermission() {
		s.again = true // what is being offered may not be taken
		return false, nil
	}
	if s.rests() { // only an offer tells of which kind it is
		s.again = true
		s.look.Reset(0)
		return false, nil
	}
	s.running++
	s.look.Reset(lookEvery)
	return true, s
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. The store
// calls it under its lock, so it must not be called back here.
func (s *Scheduler) UpdateGetAllowedWithoutPermission() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.again = true
	if (s.running > 0 || s.deferred) && !s.closed {
		s.look.Reset(0)
	}
}

// Done implements pebble.CompactionGrantHandle.
func (s *Scheduler) Done() {
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
	s.grant()
}

// Started implements pebble.CompactionGrantHandle.
func (s *Scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (s *Scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (s *Scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// grant starts what waits, as far as it is allowed.
func (s *Scheduler) grant() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.again = true
	if s.granting || s.held {
		return
	}
	s.granting = true
	for s.again && !s.closed {
		s.again = false
		for !s.closed && s.running < s.db.GetAllowedWithoutPermission() && s.offer() {
		}
	}
	s.granting = false
	s.settled.Broadcast()
	switch {
	case s.closed || s.running == 0 && !s.deferred:
		s.look.Stop()
	case s.running > 0:
		s.look.Reset(lookEvery)
	default:
		s.look.Reset(lookResting)
	}
}

// offer offers the store to run one more compaction, and tells whether it took it.
// Meanwhile it counts as running, so that not more run than are allowed.
func (s *Scheduler) offer() bool {
	s.running++
	rests := s.rests()
	s.mu.Unlock()
	waiting, kind := s.db.GetWaitingCompaction()
	deferred := waiting && kind.Optional && rests
	taken := waiting && !deferred && s.db.Schedule(s)
	s.mu.Lock()
	s.deferred = deferred
	if !taken {
		s.running--
	}
	return taken
}
