package raftlog

import (
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// A segment of which at most this part is still needed is used again before the journal grows:
	// groups that write little keep their entries for long.
	neededPart = 8
	// Entries that become rows at once. Saves wait meanwhile.
	moveBytes = 256 << 10
	// After a segment could not be made.
	sparePause = 5 * time.Second
)

// keepSpare makes the next segment whenever that is wanted, until the context ends.
func (l *Log) keepSpare(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.spareWanted:
		}
		if err := l.makeSpare(); err != nil {
			l.metrics.unmade.Inc()
			l.log.Warn("the Raft log's journal gets no new file: writes are safe, but slower: check the disk", zap.Error(err))
			loops.Pause(ctx, sparePause)
		}
	}
}

// makeSpare empties the oldest segment if it can go, and else lets the journal grow.
func (l *Log) makeSpare() error {
	j := &l.journal
	for {
		l.mu.Lock()
		wanted := j.wantsSpare() && l.failed == nil
		number, size := j.next()
		old := l.expendable(size)
		l.mu.Unlock()
		if !wanted {
			return nil
		}
		if old == nil {
			return l.takeSpare(j.create(number, size))
		}
		if err := l.empty(old); err != nil {
			return err
		}
		if old.size == size {
			return l.takeSpare(j.reuse(old, number))
		}
		if err := j.remove(old); err != nil {
			return err
		}
	}
}

func (l *Log) takeSpare(s *segment, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.journal.spare = s
	l.metrics.journalBytes.Store(int64(l.journal.bytes()))
	return err
}

// expendable returns the oldest segment if little of it is needed, or there is no room for more.
func (l *Log) expendable(more int) *segment {
	j := &l.journal
	if len(j.segments) < 2 {
		return nil
	}
	oldest, needed := j.segments[0], 0
	for _, r := range l.replicas {
		needed += r.places.upTo(oldest.number).bytes()
	}
	if needed <= oldest.size/neededPart || j.bytes()+more > j.sizes.all {
		return oldest
	}
	return nil
}

// empty makes rows of the entries that are left in the oldest segment, and takes it out of the journal.
func (l *Log) empty(oldest *segment) error {
	for {
		of, some := l.leftIn(oldest)
		if len(some) == 0 {
			break
		}
		// Saves do not wait for reading.
		encoded := make([][]byte, len(some))
		for i, at := range some {
			var err error
			if encoded[i], err = oldest.entry(at, new([]byte)); err != nil {
				return err
			}
		}
		if err := l.move(of, some, encoded); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.sealWith(nil); err != nil {
		return err
	}
	l.journal.segments = slices.Delete(l.journal.segments, 0, 1)
	return nil
}

// leftIn returns the first places that some replica has in the oldest segment.
func (l *Log) leftIn(oldest *segment) (*replica, places) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.replicas {
		left, n := r.places.upTo(oldest.number), 0
		for size := 0; n < len(left) && size < moveBytes; n++ {
			size += int(left[n].size)
		}
		if n > 0 {
			return r, slices.Clone(left[:n])
		}
	}
	return nil, nil
}

// move makes rows of those entries that were neither replaced nor removed while they were read. Until the next
// seal a start finds them in the journal.
func (l *Log) move(r *replica, some places, encoded [][]byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed != nil {
		return l.failed
	}
	batch := l.db.NewBatch()
	defer func() { _ = batch.Close() }()
	for i, at := range some {
		if len(r.places) == 0 || r.places[0] != at {
			continue
		}
		if err := batch.Set(entryKey(r.id, at.index), encoded[i], nil); err != nil {
			return l.unlessFailed(err)
		}
		r.keepPlaces(r.places[1:])
		l.metrics.moved.Add(float64(at.size))
	}
	return l.unlessFailed(batch.Commit(pebble.NoSync))
}
