package raftlog

import (
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// lockForWriting takes both locks, and returns what gives them back.
func (l *Log) lockForWriting() (unlock func()) {
	l.writing.Lock()
	l.mu.Lock()
	return func() {
		l.mu.Unlock()
		l.writing.Unlock()
	}
}

// aside lets readers go on during what may wait for the disk. Until a save returns, Raft has its entries in memory
// and asks for none of them.
func (l *Log) aside(write func() error) error {
	l.mu.Unlock()
	defer l.mu.Lock()
	return write()
}

func (l *Log) commit(batch *pebble.Batch, options *pebble.WriteOptions) error {
	return l.aside(func() error { return batch.Commit(options) })
}

// syncRows makes all rows durable that were written.
func (l *Log) syncRows() error {
	return l.whileOpen(func() error { return l.db.LogData(nil, pebble.Sync) })
}

// unlessFailed takes the outcome of a write. After a failure nobody knows what the disk holds, and
// the log refuses all.
func (l *Log) unlessFailed(err error) error {
	if err != nil && l.failed == nil {
		l.failed = fmt.Errorf("write the Raft log: %w", err)
	}
	return l.failed
}

// seal makes a batch durable, with all that the rows lack of the journal: a start reads the journal
// from here on.
func (l *Log) seal(batch *pebble.Batch) error {
	for _, r := range l.replicas {
		if err := r.seal(batch); err != nil {
			return err
		}
	}
	if l.journal.active() != nil {
		l.journal.leaveGap()
		if err := batch.Set([]byte{kindPosition}, l.journal.position(), nil); err != nil {
			return err
		}
	}
	if batch.Empty() {
		return nil
	}
	start, size := time.Now(), batch.Len()
	if err := l.commit(batch, pebble.Sync); err != nil {
		return err
	}
	l.tellSync(start, size)
	return nil
}

// sealWith seals with what a function writes; nil for nothing.
func (l *Log) sealWith(write func(*pebble.Batch) error) error {
	if l.failed != nil {
		return l.failed
	}
	batch := l.db.NewBatch()
	defer func() { _ = batch.Close() }()
	var err error
	if write != nil {
		err = write(batch)
	}
	if err == nil {
		err = l.seal(batch)
	}
	return l.unlessFailed(err)
}

func (l *Log) tellSync(start time.Time, bytes int) {
	took := time.Since(start)
	l.metrics.synced(took, bytes)
	if l.synced != nil {
		l.synced(took)
	}
}
