package raft

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft/raftlog"
	"github.com/skerrydb/skerry/storage/paced"
)

// Dragonboat panics on any error of a state machine or of the log. So the host handles these errors itself:
//
//	an entry cannot be applied                       the replica stops
//	log, store or snapshot is damaged at startup     the replica does not start
//	the disk is full or files run out at startup     the start is retried
//	a query, backup, move or snapshot finds damage   that read fails; the replica keeps running, and is reported as damaged
//	the log fails under a running replica            the process exits with a message, see Host.fatal
//
// A stopped replica stays stopped until the process exits or the controller replaces it. The failure is not persisted: the next
// start hits the same entry or damage again, unless the cause is gone.

// ErrStopped means that a replica has stopped permanently.
var ErrStopped = errors.New("the replica has stopped")

// failure describes why a replica must be replaced. It is immutable once it is recorded.
type failure struct {
	groupID, replicaID uint64
	cause              error
	// entry is the index of the Raft entry that could not be applied, or 0 if this node's data is at fault. block is the block that it adds, if any.
	entry uint64
	block *metastorev1.BlockMeta
	// running is true if the replica keeps running, and only some reads fail.
	running bool
	// repeated is true if an earlier replica of the group has also failed in this process.
	repeated bool
}

// err returns the error with which calls to the stopped replica fail.
func (f *failure) err() error {
	return fmt.Errorf("%w: group %d: %w: %s", fault.ErrNotReady, f.groupID, ErrStopped, f.cause.Error())
}

// describe adds the failure to a report on its replica.
func (f *failure) describe(replica *nodev1.GroupReplica) {
	text := fault.Reportable(f.cause.Error())
	replica.Failure = &nodev1.ReplicaFailure{Error: text, Entry: f.entry, BlockId: f.block.GetId(), Repeated: f.repeated}
	if f.running {
		replica.Error = "corrupt: " + text
		return
	}
	replica.State, replica.Error = nodev1.ReplicaState_REPLICA_STATE_FAILED, "stopped: "+text
}

// failures holds the last failure of each group, also after its replica was removed. The zero value is ready.
type failures struct {
	mu   sync.RWMutex
	last map[uint64]*failure
}

// of returns the failure of a replica, or nil.
func (all *failures) of(groupID, replicaID uint64) *failure {
	all.mu.RLock()
	defer all.mu.RUnlock()
	if f := all.last[groupID]; f != nil && f.replicaID == replicaID {
		return f
	}
	return nil
}

// stopped returns the failure of a replica that has stopped, or nil.
func (all *failures) stopped(groupID, replicaID uint64) *failure {
	if f := all.of(groupID, replicaID); f != nil && !f.running {
		return f
	}
	return nil
}

// record stores a failure and reports whether it is new. A replica keeps its first failure, unless it was only damaged and has
// now stopped.
func (all *failures) record(f *failure) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	switch last := all.last[f.groupID]; {
	case last == nil:
	case last.replicaID != f.replicaID:
		f.repeated = true
	case last.running && !f.running:
		f.repeated = last.repeated
	default:
		return false
	}
	if all.last == nil {
		all.last = map[uint64]*failure{}
	}
	all.last[f.groupID] = f
	return true
}

// Stopped returns why a replica has stopped permanently, or nil if it has not.
func (h *Host) Stopped(groupID, replicaID uint64) error {
	if f := h.failures.stopped(groupID, replicaID); f != nil {
		return f.err()
	}
	return nil
}

// DescribeFailure adds the replica's failure, if any, to its report.
func (h *Host) DescribeFailure(replica *nodev1.GroupReplica) {
	if f := h.failures.of(replica.GetGroupId(), replica.GetReplicaId()); f != nil {
		f.describe(replica)
	}
}

// fail stops a replica permanently, or keeps it from starting. It does not block, so dragonboat's workers may call it.
func (h *Host) fail(f *failure, details ...zap.Field) {
	if h.failures.record(f) {
		entry := ""
		if f.entry != 0 {
			entry = strconv.FormatUint(f.entry, 10)
			details = append(details, zap.Uint64("entry", f.entry))
		}
		if f.block != nil {
			details = append(details, zap.String("block", f.block.GetId()))
			h.options.Listener.Quarantine(f.block, fmt.Errorf("group %d: %w", f.groupID, f.cause))
		}
		h.metrics.stopped.WithLabelValues(strconv.FormatUint(f.groupID, 10), entry, f.block.GetId()).Set(1)
		h.log.Error("a replica has stopped, and the node keeps running without it: run skerry doctor for advice",
			append([]zap.Field{zap.Uint64("group", f.groupID), zap.Uint64("replica", f.replicaID), zap.Error(f.cause)}, details...)...)
	}
	_ = h.raft.StopReplica(f.groupID, f.replicaID) // it may not have started, or have stopped already
	h.options.Listener.Changed()
}

// forgetFailure deletes the "stopped" metric series of a removed replica, which ends the alert.
func (h *Host) forgetFailure(groupID uint64) {
	h.metrics.stopped.DeletePartialMatch(prometheus.Labels{"group": strconv.FormatUint(groupID, 10)})
}

// CheckRead inspects the error of a read of the replica's state. If the data is damaged, it marks the replica as damaged, and
// returns an error that makes the caller try another replica.
func (g *Replica) CheckRead(err error) error {
	if !paced.IsDamage(err) {
		return err
	}
	g.damaged(err)
	if errors.Is(err, fault.ErrNotReady) {
		return err
	}
	return fmt.Errorf("%w: the replica's state cannot be read: %w", fault.ErrNotReady, err)
}

// noteDamage records that a read has found damage. The replica keeps running, because it may be the only one and most of its
// data is intact.
func (h *Host) noteDamage(g *Replica, cause error) {
	if h.failures.record(&failure{groupID: g.GroupID, replicaID: g.ID, cause: cause, running: true}) {
		h.log.Error("a replica's data is corrupt, so other replicas serve the affected reads: run skerry doctor for advice",
			zap.Uint64("group", g.GroupID), zap.Uint64("replica", g.ID), zap.Error(cause))
	}
}

// recoveryAdvice returns the advice that is appended to errors about unusable data.
func recoveryAdvice(dataDir, nodeID string) string {
	return "check the disk, and " + fault.WayOut(dataDir, nodeID)
}

// Unusable appends recovery advice to a startup error that damaged data has caused.
func Unusable(err error, dataDir, nodeID string) error {
	if !paced.IsDamage(err) && !errors.Is(err, raftlog.ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w %s: %w; %s", fault.ErrDataDir, dataDir, err, recoveryAdvice(dataDir, nodeID))
}

// DiskDamage describes a damaged file of the store or the Raft log, and returns the empty string if none is known. If the file blocks
// all writes, DiskDamage also shuts the node down, so that it does not look alive.
func (h *Host) DiskDamage() string {
	if err := h.WritesBlocked(); err != nil {
		h.options.Listener.Fail(err)
	}
	if _, err := h.damage(); err != nil {
		return fault.Reportable(err.Error())
	}
	return ""
}

// WritesBlocked returns an error with advice if a damaged file blocks all writes forever.
func (h *Host) WritesBlocked() error {
	blocksWrites, err := h.damage()
	if !blocksWrites {
		return nil
	}
	return fmt.Errorf("%w, so nothing more can be written; %s", err, recoveryAdvice(h.dataDir, h.nodeID))
}

func (h *Host) damage() (blocksWrites bool, err error) {
	blocksWrites, err = h.engine.Damage()
	if log := h.Log(); log != nil && !blocksWrites {
		logBlocked, logErr := log.Damage()
		blocksWrites, err = logBlocked, errors.Join(err, logErr)
	}
	return blocksWrites, err
}

// beforeFormat is called before a replica applies the first command of a data format. If the node cannot switch to that format,
// beforeFormat makes the process exit instead of stopping the replica. Neither the entry nor the replica's data is at fault then, so
// no block may be quarantined, and the replica must not be replaced.
func (h *Host) beforeFormat(format uint32) error {
	if err := h.options.Cluster.EnterFormat(format); err != nil {
		return h.fatal(fmt.Errorf("%w: %w", errFormat, err))
	}
	return nil
}

var errFormat = errors.New("the node cannot switch to a newer data format")

// fatalTimeout is how long fatal waits for the process to exit.
const fatalTimeout = 30 * time.Second

// fatal handles an error on which dragonboat would panic, and which is not limited to one replica. It tells the node to shut down and
// blocks the calling worker, so that the process can exit with a clear message. It returns the error only if the process does not
// exit.
func (h *Host) fatal(err error) error {
	if err == nil || h.life.Err() != nil {
		return err
	}
	h.options.Listener.Fail(fmt.Errorf("%w; check the disk and start the node again; the node will then start only its undamaged replicas", err))
	loops.Pause(h.life, fatalTimeout)
	return err
}
