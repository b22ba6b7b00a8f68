package raft

import (
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"
	"time"

	dbsm "github.com/lni/dragonboat/v4/statemachine"
	"go.uber.org/zap"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/paced"
)

// machine wraps the state machine for dragonboat. It records metrics, and hides errors and panics from dragonboat.
//
// Update always reports success, so after a failure dragonboat believes that entries were applied when they were not. From then on the
// machine refuses everything that would rely on these entries: lookups, snapshots, and (in guardedLog) snapshot records.
type machine struct {
	*statemachine.Machine
	host    *Host
	replica *Replica
}

var _ dbsm.IOnDiskStateMachine = (*machine)(nil)

// panicError is a panic that was caught.
type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v", e.value) }

// catch runs a function, and returns its panic as an error. If the store panicked because a read failed, it returns the read's
// error.
func catch(do func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value, debug.Stack()}
		}
	}()
	defer kv.Unreadable(&err)
	return do()
}

// stopped returns why the replica has stopped permanently, or nil.
func (r *machine) stopped() error { return r.host.Stopped(r.replica.GroupID, r.replica.ID) }

// stop stops the replica permanently.
func (r *machine) stop(f failure) {
	f.groupID, f.replicaID = r.replica.GroupID, r.replica.ID
	var details []zap.Field
	if panicked, ok := errors.AsType[*panicError](f.cause); ok {
		details = append(details, zap.ByteString("stack", panicked.stack))
	}
	r.host.fail(&f, details...)
}

// Open returns the last applied index. It passes the stored log time to the clock before anything is proposed, because the wall
// clock may be wrong.
func (r *machine) Open(<-chan struct{}) (uint64, error) {
	applied, err := r.lastApplied()
	if err == nil {
		err = catch(r.tellTime)
	}
	if err != nil {
		r.stop(failure{cause: err})
		return 0, dbsm.ErrOpenStopped
	}
	return applied, nil
}

// lastApplied returns the last entry whose changes the store holds.
func (r *machine) lastApplied() (applied uint64, err error) {
	err = catch(func() (err error) {
		applied, err = r.Machine.Open(nil)
		return err
	})
	return applied, err
}

func (r *machine) tellTime() error {
	at, err := r.LogTime()
	r.replica.Clock.Applied(at)
	return err
}

// Update never fails. An entry that was not applied gets no result, so its proposer sees an unknown outcome (ErrAmbiguous).
func (r *machine) Update(entries []dbsm.Entry) ([]dbsm.Entry, error) {
	if err := r.stopped(); err != nil {
		r.stop(failure{cause: err}) // stop it again, because startReplica may have restarted it
		return entries, nil
	}
	bytes := 0
	for i := range entries {
		bytes += len(entries[i].Cmd)
	}
	start, metrics := time.Now(), r.host.metrics
	metrics.fsmEntries.Observe(float64(len(entries)))
	if err := r.apply(entries); err != nil {
		r.applySingly(entries, err)
	}
	metrics.fsmApply.WithLabelValues(commandLabel(entries)).Observe(time.Since(start).Seconds())
	r.applied(len(entries), bytes)
	return entries, nil
}

// apply commits entries. After an error the store and the caches hold nothing of the transaction that failed.
func (r *machine) apply(entries []dbsm.Entry) error {
	return catch(func() error {
		if _, err := r.Machine.Update(entries); err != nil || len(entries) == 0 {
			return err
		}
		r.replica.updated.Store(entries[len(entries)-1].Index)
		return r.tellTime()
	})
}

// applySingly repeats a batch that failed, entry by entry, and stops the replica at the first one that fails again. The store then holds all entries before
// that one, so that `skerry recover` can save them.
func (r *machine) applySingly(entries []dbsm.Entry, batchErr error) {
	for i := range entries {
		entries[i].Result = dbsm.Result{}
	}
	committed, err := r.lastApplied() // part of the batch may be committed: a KIND_MARK entry splits a batch into two transactions
	if err != nil {
		r.stop(failure{cause: err})
		return
	}
	for i := range entries {
		if entries[i].Index <= committed {
			continue
		}
		if err := r.apply(entries[i : i+1]); err != nil {
			entries[i].Result = dbsm.Result{}
			r.stop(r.blame(entries[i], err))
			return
		}
	}
	r.host.log.Warn("a batch of entries failed to apply, but succeeded when retried entry by entry", zap.Uint64("group", r.replica.GroupID), zap.Error(batchErr))
}

// blame describes why an entry cannot be applied.
func (r *machine) blame(entry dbsm.Entry, err error) failure {
	if errors.Is(err, errFormat) {
		return failure{cause: err}
	}
	if errors.Is(err, kv.ErrRead) || paced.IsDamage(err) {
		return failure{cause: fmt.Errorf("the store cannot be read to apply entry %d: %w", entry.Index, err)}
	}
	f, what := failure{entry: entry.Index}, ""
	if command := r.Culprit(entry); command != nil {
		what = fmt.Sprintf(" (%s)", command.GetKind())
		f.block = addedBlock(command)
		if f.block != nil {
			what = fmt.Sprintf(" (it adds block %s)", f.block.GetId())
		}
	}
	if inner := errors.Unwrap(err); inner != nil && strings.HasPrefix(err.Error(), "entry ") {
		err = inner // drop the prefix, because the message below names the entry
	}
	f.cause = fmt.Errorf("entry %d%s cannot be applied: %w", entry.Index, what, err)
	return f
}

// addedBlock returns the block that a command adds, or nil.
func addedBlock(command *raftlogv1.Command) *metastorev1.BlockMeta {
	block := &metastorev1.BlockMeta{}
	adds := command.GetKind() == raftlogv1.Kind_KIND_ADD_BLOCK || command.GetKind() == raftlogv1.Kind_KIND_ADD_TENANT_BLOCK
	if !adds || block.UnmarshalVT(command.GetPayload()) != nil {
		return nil
	}
	return block
}

// applied updates the counters and notifies the listener after the state has changed.
func (r *machine) applied(entries, bytes int) {
	g, work := r.replica, workOf(entries, bytes)
	g.metrics.bytes.Add(float64(bytes))
	g.changes.Add(1)
	g.records.work.Add(work)
	r.host.records.applied(work)
	r.host.options.Listener.Applied(g.GroupID)
}

// Lookup answers a query, unless the replica has stopped. A failed disk read is an error, and never a panic.
func (r *machine) Lookup(query any) (_ any, err error) {
	defer unreadable(&err)
	if err := r.stopped(); err != nil {
		return nil, err
	}
	return r.Machine.Lookup(query)
}

// Sync makes the data of a snapshot from another node durable. For the snapshot records that the replica makes itself, see writeOuts.
func (r *machine) Sync() error {
	applied, err := r.lastApplied()
	if err != nil {
		r.stop(failure{cause: err})
		return nil
	}
	return r.host.fatal(r.host.raftLog.store.afterReceipt(r.replica.GroupID, r.replica.ID, applied))
}

// SaveSnapshot streams the state to another replica. If the state cannot be read, the snapshot is aborted. The controller then
// moves leadership to another voter, which sends its own state.
func (r *machine) SaveSnapshot(prepared any, w io.Writer, stop <-chan struct{}) error {
	if r.stopped() != nil {
		w = refusingWriter{}
	}
	err := r.Machine.SaveSnapshot(prepared, w, stop)
	if err == nil || errors.Is(err, dbsm.ErrSnapshotStopped) || errors.Is(err, dbsm.ErrSnapshotStreaming) {
		return err
	}
	r.host.log.Warn("a snapshot cannot be sent", zap.Uint64("group", r.replica.GroupID), zap.Error(r.replica.CheckRead(err)))
	return dbsm.ErrSnapshotAborted
}

// refusingWriter aborts a snapshot at its first write.
type refusingWriter struct{}

func (refusingWriter) Write([]byte) (int, error) { return 0, dbsm.ErrSnapshotStopped }

// RecoverFromSnapshot replaces the state with a snapshot, provided that it is intact and fits on the disk. It catches the panic
// with which dragonboat's reader reports a wrong checksum.
func (r *machine) RecoverFromSnapshot(reader io.Reader, stop <-chan struct{}) error {
	if r.stopped() != nil {
		return dbsm.ErrSnapshotStopped
	}
	h, g := r.host, r.replica
	reader = &fitting{Reader: reader, room: h.options.Disk.Room, size: newestSnapshot(h.raftDir(), g.GroupID, g.ID)}
	err := catch(func() error {
		if err := r.Machine.RecoverFromSnapshot(reader, stop); err != nil {
			return err
		}
		return r.tellTime()
	})
	r.applied(0, 0)
	var panicked *panicError
	if errors.As(err, &panicked) || errors.Is(err, kv.ErrCorruptStream) || paced.IsDamage(err) {
		r.stop(failure{cause: fmt.Errorf("the snapshot that the replica received cannot be restored: %w", err)})
		return dbsm.ErrSnapshotStopped
	}
	return h.recovered(g, err)
}
