package raftlog

import (
	"context"
	"errors"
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
	// After each step of filling a segment, which makes 25 MiB a second. A disk with a bound on its throughput
	// would else spend it on zeros, and hold up saves.
	fillRest = 20 * time.Millisecond
)

// keepSpare makes the next segment whenever that is wanted, until the context ends.
func (l *Log) keepSpare(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.spareWanted:
		}
		err := l.makeSpare()
		if err == nil {
			continue
		}
		l.metrics.unmade.Inc()
		if errors.Is(err, ErrDamaged) {
			l.log.Error("an entry of the Raft log cannot be read, so its journal file cannot be used again: check the disk", zap.Error(err))
		} else {
			l.log.Warn("the Raft log's journal gets no new file: writes go on, but slower: check the disk", zap.Error(err))
		}
		loops.Pause(ctx, sparePause)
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
		var spare *segment
		var err error
		if old == nil {
			spare, err = j.create(number, size, l.restUnlessPressed)
		} else if err = l.empty(old); err == nil {
			spare, err = j.recycle(old, number, size)
		}
		if err != nil {
			return err
		}
		l.mu.Lock()
		j.segments, j.spare = slices.DeleteFunc(j.segments, func(s *segment) bool { return s == old }), spare
		l.metrics.journalBytes.Store(int64(j.bytes()))
		l.mu.Unlock()
	}
}

// restUnlessPressed rests while the segment in use has a quarter left.
func (l *Log) restUnlessPressed() {
	l.mu.Lock()
	active := l.journal.active()
	pressed := active == nil || l.journal.room() < active.size/4
	l.mu.Unlock()
	if !pressed {
		l.rest()
	}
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

// empty makes rows of the entries that are left in the oldest segment: no start needs it afterwards.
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
			if _, encoded[i], err = oldest.entry(at, new([]byte)); err != nil {
				return err
			}
		}
		// Nor, in the end, for a sync of all of it.
		if err := errors.Join(l.move(of, some, encoded), l.syncRows()); err != nil {
			return err
		}
	}
	defer l.lockForWriting()()
	return l.sealWith(nil)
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
	defer l.lockForWriting()()
	if l.failed != nil {
		return l.failed
	}
	batch := l.db.NewBatch()
	defer func() { _ = batch.Close() }()
	left := r.places
	for i, at := range some {
		if len(left) == 0 || left[0] != at {
			continue
		}
		if err := batch.Set(entryKey(r.id, at.index), encoded[i], nil); err != nil {
			return err
		}
		left = left[1:]
		l.metrics.moved.Add(float64(at.size))
	}
	if err := l.commit(batch, pebble.NoSync); err != nil {
		return l.unlessFailed(err)
	}
	r.keepPlaces(left)
	return nil
}
