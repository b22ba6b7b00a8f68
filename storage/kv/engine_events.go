package kv

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/skerrydb/skerry/storage/paced"
)

// flushDelayDeleteRange is how long a range deletion may stay in the memtable before it forces a flush. The delay is long because
// each flush costs as much as writing thousands of rows, and range deletions are frequent: the compaction of
// Pyroscope's blocks empties index shards all the time, and dropping a shard takes a range deletion unless it has very few rows.
const flushDelayDeleteRange = time.Minute

// engineEvents is Pebble's event listener and logger. It logs warnings and errors, counts write stalls, and notifies waiting
// callers when a flush fails.
type engineEvents struct {
	log        *zap.Logger
	stalls     atomic.Uint64
	stallNanos atomic.Int64
	stalledAt  atomic.Int64
	diskSlow   atomic.Uint64
	failures   atomic.Uint64
	health     health
	damage     paced.Damage

	mu         sync.Mutex
	flushEnded error                   // the error of the latest flush, if any
	flushing   map[chan error]struct{} // one channel for each caller that waits for a flush
}

func newEngineEvents(log *zap.Logger) *engineEvents {
	// Pebble retries a failing flush forever, so limit each message to a few log lines per second.
	log = log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Second, 5, 0)
	}))
	return &engineEvents{log: log, flushing: map[chan error]struct{}{}}
}

// Infof discards the message, because Pebble logs only routine work at this level.
func (e *engineEvents) Infof(string, ...any) {}

// Errorf logs at level error.
func (e *engineEvents) Errorf(format string, args ...any) {
	e.log.Error("storage engine", zap.String("message", fmt.Sprintf(format, args...)))
}

// Fatalf logs and panics. Pebble calls it when it can neither apply nor undo a commit. Pebble treats a return as success, so
// returning would silently lose the commit.
func (e *engineEvents) Fatalf(format string, args ...any) {
	msg := fmt.Sprintf(format, args...)
	e.log.Error("fatal storage engine error", zap.String("message", msg))
	panic("kv: fatal storage engine error: " + msg)
}

func (e *engineEvents) listener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: e.backgroundError,
		CompactionEnd: func(i pebble.CompactionInfo) {
			e.damage.CompactionEnded(i)
			if i.Err == nil {
				e.health.succeeded(&e.health.compaction)
			}
		},
		DataCorruption: e.dataCorruption,
		DiskSlow:       e.slowDisk,
		FlushEnd:       e.flushEnd,
		LowDiskSpace: func(i pebble.LowDiskSpaceInfo) {
			e.log.Warn("disk space low", zap.Stringer("detail", i))
		},
		WriteStallBegin: e.stallBegin,
		WriteStallEnd:   e.stallEnd,
	}
}

func (e *engineEvents) backgroundError(err error) {
	e.failures.Add(1)
	e.log.Error("storage engine background work failed", zap.Error(err))
	e.mu.Lock()
	failed := e.flushEnded != nil && errors.Is(err, e.flushEnded)
	e.mu.Unlock()
	if !failed {
		e.health.failed(&e.health.compaction, err)
		return
	}
	e.health.pace.SetFlushFails(true)
	e.health.failed(&e.health.flush, err)
	e.mu.Lock()
	defer e.mu.Unlock()
	for waiting := range e.flushing {
		select {
		case waiting <- err:
		default: // this waiter already has an error
		}
	}
}

// flushFailures returns a channel that receives the next flush error. The caller must call the returned function to unsubscribe.
func (e *engineEvents) flushFailures() (failed <-chan error, end func()) {
	waiting := make(chan error, 1)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.flushing[waiting] = struct{}{}
	return waiting, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.flushing, waiting)
	}
}

func (e *engineEvents) dataCorruption(i pebble.DataCorruptionInfo) {
	e.failures.Add(1)
	e.damage.Found(i)
	e.log.Error("corrupt data found", zap.String("path", i.Path), zap.Error(i.Details))
}

func (e *engineEvents) slowDisk(i pebble.DiskSlowInfo) {
	e.diskSlow.Add(1)
	e.health.diskSlow(i.String())
	e.log.Warn("disk is slow", zap.Stringer("detail", i))
}

// flushEnd records the error of a flush. The error does not always mean failure: a flush with nothing to write ends with an
// unexported Pebble error.
func (e *engineEvents) flushEnd(i pebble.FlushInfo) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.flushEnded = i.Err
	if i.Err == nil {
		e.health.pace.SetFlushFails(false)
		e.health.succeeded(&e.health.flush)
	}
}

func (e *engineEvents) stallBegin(i pebble.WriteStallBeginInfo) {
	e.stalls.Add(1)
	e.stalledAt.Store(time.Now().UnixNano())
	e.health.stalled(i.Reason)
	e.damage.Stalled(i.Reason)
	e.log.Warn("writes stalled", zap.String("reason", i.Reason))
}

func (e *engineEvents) stallEnd() {
	if at := e.stalledAt.Swap(0); at != 0 {
		e.stallNanos.Add(time.Now().UnixNano() - at)
	}
	e.health.stalled("")
	e.damage.Stalled("")
}
