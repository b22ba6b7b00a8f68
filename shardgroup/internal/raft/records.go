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

// A snapshot record marks the index up to which the store has flushed a group's entries. A restart reads the log from that index. The
// record holds no data, but costs a flush of the store, which all groups share. So records are made in rounds: each round covers all
// groups that have applied enough since their last record. That bounds the total log that a restart reads, regardless of the number of
// groups. Dragonboat's automatic snapshot records would not give that bound, because they count each group's entries separately.
const (
	// DefaultRecordWork is how much work the node's groups apply between two rounds of snapshot records. Work is measured as the bytes
	// of the entries, plus entryWork for each entry.
	DefaultRecordWork = 64 << 20
	entryWork         = 4 << 10
	// A group makes no snapshot record in a round if it has applied too little since its last record: less than 1/recordPart of the
	// work that triggers a round.
	recordPart = 64
	// roundsKept is the number of rounds whose entries stay in the log for lagging followers. A follower that needs older entries gets
	// a full snapshot.
	//
	// A group with an unavailable member also makes no record for up to this many rounds. That member will need the entries that it
	// missed, and after a restart dragonboat cannot send entries from before the last record.
	roundsKept = 4
	// recordTimeout limits the making of one record. lastRecordTimeout is how long a round in progress may continue at shutdown.
	recordTimeout     = time.Minute
	lastRecordTimeout = 5 * time.Second
	// writeOutInterval is how often the store is flushed while there are no rounds of snapshot records. The store's files must be
	// recent for two reasons: to detect that the Raft log has lost entries, and to be useful for inspection after a crash.
	writeOutInterval = 3 * time.Minute
)

// records counts applied work, to decide when the next round of snapshot records is due.
type records struct {
	every int64
	// work is the work applied since the last round.
	work atomic.Int64
	due  chan struct{}
}

func newRecords(every int64) *records {
	return &records{every: every, due: make(chan struct{}, 1)}
}

// workOf estimates the cost of reading and applying entries, in bytes.
func workOf(entries, bytes int) int64 { return int64(entries)*entryWork + int64(bytes) }

// applied counts applied work, and signals when a round is due. It must not block, because it runs in the apply path.
func (r *records) applied(work int64) {
	if r.work.Add(work) >= r.every {
		loops.Wake(r.due)
	}
}

// lastRecords tracks a group's recent snapshot records. Only the running round uses doneSkipping and indexes.
type lastRecords struct {
	// work is the work applied since the group's last record.
	work atomic.Int64
	// doneSkipping is true once the group has skipped the maximum number of rounds while one of its members is unavailable.
	doneSkipping bool
	// indexes has the Raft indexes of the last records, oldest first.
	indexes []uint64
}

// KeepRecords makes rounds of snapshot records, which let the Raft log be truncated, until the node closes. A round in progress then gets lastRecordTimeout to
// finish.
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
			_ = h.engine.Sync() // the store logs failures and retries by itself
		}
	}
}

// RecordRound makes one round of snapshot records.
func (h *Host) RecordRound(ctx context.Context) {
	h.records.work.Store(0)
	incomplete := h.options.Cluster.Incomplete(ctx)
	groups, unrecorded := h.Replicas(), int64(0)
	for _, g := range groups {
		unrecorded += g.records.work.Load()
	}
	maySkip := unrecorded <= (roundsKept+1)*h.records.every
	began := time.Now()
	var making sync.WaitGroup
	for _, g := range groups {
		work := g.records.work.Load()
		if work < h.records.every/recordPart || g.records.waits(incomplete[g.GroupID], maySkip) {
			continue
		}
		making.Go(func() {
			if err := g.record(ctx); err != nil {
				h.log.Warn("cannot make a snapshot record, will retry after more writes; until then a restart reads more of the Raft log",
					zap.Uint64("group", g.GroupID), zap.Error(err))
				return
			}
			g.records.work.Add(-work)
		})
	}
	making.Wait()
	h.metrics.recording.Observe(time.Since(began).Seconds())
}

// recall counts the entries that the Raft log already held at startup towards the next round of snapshot records. The store had
// applied those entries before the start, so the apply path did not count them.
func (h *Host) recall(g *Replica) {
	work, err := h.raftLog.unrecorded(g.GroupID, g.ID)
	if err != nil {
		h.log.Warn("cannot measure the Raft log since the last snapshot record; the next restart may take longer", zap.Uint64("group", g.GroupID), zap.Error(err))
		return
	}
	if uncounted := work - g.records.work.Load(); uncounted > 0 {
		g.records.work.Add(uncounted)
		h.records.applied(uncounted)
	}
}

// waits reports whether the group skips a round of snapshot records because a member is unavailable. Once the group has skipped the
// maximum number of rounds, it does not skip again until all members are back. Otherwise its records would stay far apart, and the log
// would grow, because it keeps the entries of the last roundsKept records.
func (r *lastRecords) waits(away, maySkip bool) bool {
	r.doneSkipping = away && (r.doneSkipping || !maySkip)
	return away && !r.doneSkipping
}

// record makes a snapshot record, and truncates the entries that are older than the last roundsKept rounds.
func (g *Replica) record(ctx context.Context) error {
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: math.MaxUint64} // keeps all entries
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

// forgetStart removes the log's first entry, so that a new replica gets a snapshot (invariant new-replicas-do-not-replay).
// Replaying the log would repeat all the work that the group has ever done. Lagging followers still find their entries.
// It tries only once, because a replay is better than no repair.
func (g *Replica) forgetStart(ctx context.Context) {
	log := g.log.Load()
	if log == nil {
		return
	}
	first, _ := (*log).GetRange()
	short := (*log).Snapshot().Index == 0 && g.records.work.Load() < DefaultRecordWork/recordPart
	if first > 1 || short || g.startForgotten.Swap(true) {
		return
	}
	_, _ = g.RequestRecord(ctx, dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionIndex: 1})
}

// RequestRecord makes a snapshot record and returns its index, or 0 if there is nothing to record.
func (g *Replica) RequestRecord(ctx context.Context, option dragonboat.SnapshotOption) (uint64, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	request, err := g.host.RequestSnapshot(g.GroupID, option, g.Stretch(recordTimeout))
	if errors.Is(err, dragonboat.ErrShardNotFound) || errors.Is(err, dragonboat.ErrShardNotReady) {
		return 0, nil // the replica is stopping or has not started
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
	case <-time.After(g.Stretch(recordTimeout)): // dragonboat's own timeout does not fire while the disk hangs
		return 0, fault.ErrAmbiguous
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
