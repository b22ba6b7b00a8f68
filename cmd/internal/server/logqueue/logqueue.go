// Package logqueue keeps a server from waiting for whatever reads its output (invariant output-blocks-nothing).
//
// zap's BufferedWriteSyncer does not help here, because it blocks all callers once its buffer is full.
package logqueue

import (
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// queueBytes bounds the lines that wait. Beyond it the oldest are dropped, so that the reason for an exit stays.
	queueBytes = 1 << 20
	// syncTimeout is how long Sync waits for the reader.
	syncTimeout = 3 * time.Second
)

var dropped atomic.Uint64

// Dropped returns how many lines all writers of the process have dropped, or have failed to write.
func Dropped() uint64 { return dropped.Load() }

// Writer is a zapcore.WriteSyncer that writes in the background. It is safe for concurrent use.
type Writer struct {
	Out io.Writer

	mu    sync.Mutex
	lines [][]byte
	bytes int
	// drained is closed when the last line has been written. It is nil while there is nothing to write.
	drained chan struct{}
}

// Write queues a line, and never fails.
func (w *Writer) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, slices.Clone(line))
	w.bytes += len(line)
	for w.bytes > queueBytes && len(w.lines) > 1 {
		w.take()
		dropped.Add(1)
	}
	if w.drained == nil {
		w.drained = make(chan struct{})
		go w.drain()
	}
	return len(line), nil
}

// take removes the oldest line. The caller holds the lock.
func (w *Writer) take() []byte {
	line := w.lines[0]
	w.lines[0] = nil
	w.lines = w.lines[1:]
	w.bytes -= len(line)
	return line
}

func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.lines) > 0 {
		line := w.take()
		w.mu.Unlock()
		if _, err := w.Out.Write(line); err != nil {
			dropped.Add(1)
		}
		w.mu.Lock()
	}
	close(w.drained)
	w.drained = nil
}

// Sync waits until all lines are written, but at most for syncTimeout.
func (w *Writer) Sync() error {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	if drained == nil {
		return nil
	}
	select {
	case <-drained:
		return nil
	case <-time.After(syncTimeout):
		return errors.New("the output is not being read")
	}
}
