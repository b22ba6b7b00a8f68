package raft

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// A snapshot record says up to where the store has written out what a group applied:
// a start reads the log from there on. It holds no data, and costs a flush of the store,
// which all groups share. So records are made in rounds, of all groups that applied
// enough, and what a start reads is bounded however many groups there are.
const (
	// Work that the node's groups apply from one round to the next, in bytes of entries.
	// An entry is as much work as that many more bytes, whatever is in it.
	DefaultRecordWork = 64 << 20
	entryWork         = 4 << 10
	// A group that applied less than this part of it since its record waits for a later
	// round.
	recordPart = 64
	// Rounds whose entries a group's log keeps for followers that were away: they get
	// older ones as a snapshot of all data. As much work groups wait for a member that is
	// away, since dragonboat forgets at a start that there is a log before the record.
	roundsKept = 4
	// How long a record may take, and those that are being made at a stop.
	recordTimeout     = time.Minute
	lastRecordTimeout = 5 * time.Second
	// The store is written out so often without a round, too: it is what tells of a log that lost its
	// end, and what is inspected after a crash.
	writeOutInterval = 3 * time.Minute
)

// records decides when the node makes a round.
type records struct {
	every int64
	// Applied since the last round.
	work atomic.Int64
	due  chan struct{}
}

func newRecords(every int64) *records {
	return &records{every: every, due: make(chan struct{}, 1)}
}

// workOf is what it takes to read and apply entries.
func workOf(entries, bytes int) int64 { return int64(entries)*entryWork + int64(bytes) }

// applied must not wait: it is called while entries are applied.
func (r *records) applied(work int64) {
	if r.work.Add(work) >= r.every {
		loops.Wake(r.due)
	}
}

// lastRecords is what a group knows of its records.
type lastRecords struct {
	// Applied since the last one.
	work atomic.Int64
	// It waited for a member that is away as long as it may. Of one round at a time.
	impatient bool
	// Of one round at a time: where the last rounds' records stand, the newest last.
	indexes []uint64
}

// KeepRecords makes rounds until the node closes, when the one that it is at gets a little
// time to end.
func (h *Host) KeepRecords(life context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(life))
	defer cancel()
	context.AfterFunc(life, func() { time.AfterFunc(lastRecordTimeout, cancel) })
	quiet := time.NewTicker(writeOutInterval)
	defer quiet.Stop()
	for {
		h.metrics.recorded.Set(float64(h.engine.DiskUsage()))
		select {
		case <-life.Done():
			return
		case <-h.records.due:
			h.RecordRound(ctx)
			quiet.Reset(writeOutInterval)
		case <-quiet.C:
			_ = h.engine.Sync() // the store tells of failures, and tries again
		}
	}
}

// RecordRound makes one round.
func (h *Host) RecordRound(ctx context.Context) {
	h.records.work.Store(0)
	incomplete := h.options.Cluster.Incomplete(ctx)
	groups, unrecorded := h.Replicas(), int64(0)
	for _, g := range groups {
		unrecorded += g.records.work.Load()
	}
	patient := unrecorded <= (roundsKept+1)*h.records.every
	began := time.Now()
	var making sync.WaitGroup
	for _, g := range groups {
		work := g.records.work.Load()
		if work < h.records.every/recordPart || g.records.waits(incomplete[g.GroupID], patient) {
			continue
		}
		making.Go(func() {
			if err := g.record(ctx); err != nil {
				h.log.Warn("a snapshot record was not made: it will be tried again after more writes, and a start reads more of the log until then",
					zap.Uint64("group", g.GroupID), zap.Error(err))
				return
			}
			g.records.work.Add(-work)
		})
	}
	making.Wait()
	h.metrics.recording.Observe(time.Since(began).Seconds())
}

// recall counts what the log held at a start: the store had applied it, so nobody told.
func (h *Host) recall(g *Replica) {
	work, err := h.raftLog.unrecorded(g.GroupID, g.ID)
	if err != nil {
		h.log.Warn("nobody knows how much of the Raft log a start reads: it may take longer", zap.Uint64("group", g.GroupID), zap.Error(err))
		return
	}
	if untold := work - g.records.work.Load(); untold > 0 {
		g.records.work.Add(untold)
		h.records.applied(untold)
	}
}

// waits tells whether the group is left out of a round for a member that is away. Once it was not,
// it does not wait before all members are back: the log would be kept for as many longer rounds.
func (r *lastRecords) waits(away, patient bool) bool {
	r.impatient = away && (r.impatient || !patient)
	return away && !r.impatient
}

// record makes a record, and lets the log go that is older than the last rounds.
func (g *Replica) record(ctx context.Context) error {
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: math.MaxUint64} // keeps all
	if known := g.records.indexes; len(known) >= roundsKept {
		option.CompactionIndex, option.CompactionOverhead = known[len(known)-roundsKept], 0
	}
	index, err := g.RequestRecord(ctx, option)
	if err != nil || index == 0 {
		return err
	}
	g.records.indexes = append(g.records.indexes, index)
	if extra := len(g.records.indexes) - roundsKept; extra > 0 {
		g.records.indexes = g.records.indexes[extra:]
	}
	return nil
}

// RequestRecord returns where the record stands, 0 if there is nothing to record.
func (g *Replica) RequestRecord(ctx context.Context, option dragonboat.SnapshotOption) (uint64, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	request, err := g.host.RequestSnapshot(g.GroupID, option, recordTimeout)
	if errors.Is(err, dragonboat.ErrShardNotFound) || errors.Is(err, dragonboat.ErrShardNotReady) {
		return 0, nil // the replica stops, or has not begun
	}
	if err != nil {
		return 0, err
	}
	defer request.Release()
	select {
	case outcome := <-request.ResultC():
		switch {
		case outcome.Completed():
			return outcome.SnapshotIndex(), nil
		case outcome.Rejected(), outcome.Terminated():
			return 0, nil
		}
		return 0, fault.ErrAmbiguous
	case <-time.After(recordTimeout): // dragonboat's own time stands still while a disk does
		return 0, fault.ErrAmbiguous
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
