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
	"github.com/skerrydb/skerry/shardgroup/raftlog"
	"github.com/skerrydb/skerry/storage/paced"
)

// Dragonboat ends the process over any error of a state machine or of the log. So errors are kept from it:
//
//	an entry cannot be applied                       the replica stops
//	its log, store or snapshot is damaged at a start the replica does not start
//	a start meets a full disk or a lack of files     the start is tried again
//	a query, backup, move or snapshot meets damage   that read fails; the replica runs on, and is reported as damaged
//	the log fails under a running replica            the process ends with a message, see Host.fatal
//
// A replica that has stopped stays so until the process ends, or the controller replaces it. Nothing is written down:
// the next start meets the same entry or damage again, unless the cause is gone.

// ErrStopped means that a replica has stopped for good.
var ErrStopped = errors.New("the replica has stopped")

// failure is why a replica must be replaced. It does not change once it is recorded.
type failure struct {
	groupID, replicaID uint64
	cause              error
	// The entry that failed, unless this node's data is to blame, and the block that its failing command adds.
	entry uint64
	block *metastorev1.BlockMeta
	// The replica runs on: only some reads fail.
	running bool
	// An earlier replica of the group has failed in this process.
	repeated bool
}

// err is what calls to the replica return.
func (f *failure) err() error {
	return fmt.Errorf("%w: group %d: %w: %s", fault.ErrNotReady, f.groupID, ErrStopped, f.cause.Error())
}

// describe adds the failure to a report on its replica.
func (f *failure) describe(replica *nodev1.GroupReplica) {
	text := fault.Reportable(f.cause.Error())
	replica.Failure = &nodev1.ReplicaFailure{Error: text, Entry: f.entry, BlockId: f.block.GetId(), Repeated: f.repeated}
	if f.running {
		replica.Error = "damaged: " + text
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

// record reports whether the failure is news. A replica keeps its first failure, but a damaged one may still stop.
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

// Stopped returns why a replica has stopped for good, and nil if it has not.
func (h *Host) Stopped(groupID, replicaID uint64) error {
	if f := h.failures.stopped(groupID, replicaID); f != nil {
		return f.err()
	}
	return nil
}

// DescribeFailure adds to a report on a replica how the replica has failed, if it has.
func (h *Host) DescribeFailure(replica *nodev1.GroupReplica) {
	if f := h.failures.of(replica.GetGroupId(), replica.GetReplicaId()); f != nil {
		f.describe(replica)
	}
}

// fail stops a replica for good, or keeps it from starting. It does not wait, so dragonboat's workers may call it.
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
		h.log.Error("a replica has stopped, and the node goes on without it: skerry doctor says what to do",
			append([]zap.Field{zap.Uint64("group", f.groupID), zap.Uint64("replica", f.replicaID), zap.Error(f.cause)}, details...)...)
	}
	_ = h.raft.StopReplica(f.groupID, f.replicaID) // it may not have started, or have stopped already
	h.options.Listener.Changed()
}

// forgetFailure ends the alert on a replica that was removed.
func (h *Host) forgetFailure(groupID uint64) {
	h.metrics.stopped.DeletePartialMatch(prometheus.Labels{"group": strconv.FormatUint(groupID, 10)})
}

// CheckRead takes the error of a read of the replica's state. If the data is damaged, the replica is reported from now on,
// and the returned error sends the caller to another replica.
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

// noteDamage records that a read has met damage. The replica runs on: it may be the only one, and most of its data is whole.
func (h *Host) noteDamage(g *Replica, cause error) {
	if h.failures.record(&failure{groupID: g.GroupID, replicaID: g.ID, cause: cause, running: true}) {
		h.log.Error("a replica's data is damaged, so other replicas serve the reads that meet the damage: skerry doctor says what to do",
			zap.Uint64("group", g.GroupID), zap.Uint64("replica", g.ID), zap.Error(cause))
	}
}

// wayOut ends the messages about a node that cannot run on its data.
func wayOut(dataDir, nodeID string) string {
	return "check the disk, and " + fault.WayOut(dataDir, nodeID)
}

// Unusable adds the way out to an error of the start that damaged data has caused.
func Unusable(err error, dataDir, nodeID string) error {
	if !paced.IsDamage(err) && !errors.Is(err, raftlog.ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w %s: %w; %s", fault.ErrDataDir, dataDir, err, wayOut(dataDir, nodeID))
}

// DiskDamage describes a damaged file of the store or the Raft log, and returns the empty string if none is known.
// If the file blocks all writes, the node fails: it must not look alive.
func (h *Host) DiskDamage() string {
	if err := h.WritesBlocked(); err != nil {
		h.options.Listener.Fail(err)
	}
	if _, err := h.damage(); err != nil {
		return fault.Reportable(err.Error())
	}
	return ""
}

// WritesBlocked returns an error that says what to do if a damaged file makes all writes wait for ever.
func (h *Host) WritesBlocked() error {
	blocksWrites, err := h.damage()
	if !blocksWrites {
		return nil
	}
	return fmt.Errorf("%w, so nothing more can be written; %s", err, wayOut(h.dataDir, h.nodeID))
}

func (h *Host) damage() (blocksWrites bool, err error) {
	blocksWrites, err = h.engine.Damage()
	if log := h.Log(); log != nil && !blocksWrites {
		logBlocked, logErr := log.Damage()
		blocksWrites, err = logBlocked, errors.Join(err, logErr)
	}
	return blocksWrites, err
}

// beforeFormat ends the process if the node cannot enter a data format. Neither the entry nor the replica's data is to
// blame for that, so no block must be put in quarantine, and the replica must not be replaced.
func (h *Host) beforeFormat(format uint32) error {
	if err := h.options.Cluster.EnterFormat(format); err != nil {
		return h.fatal(fmt.Errorf("%w: %w", errFormat, err))
	}
	return nil
}

var errFormat = errors.New("the node cannot enter a later data format")

// fatalTimeout is how long the process has to end with its message.
const fatalTimeout = 30 * time.Second

// fatal takes an error that dragonboat would panic over, and that no single replica can contain. It fails the node, and holds
// the calling worker so that the process ends with a message first. It returns the error only if the process does not end.
func (h *Host) fatal(err error) error {
	if err == nil || h.life.Err() != nil {
		return err
	}
	h.options.Listener.Fail(fmt.Errorf("%w; check the disk and start the node again: a damaged replica then stays stopped, and the others run", err))
	loops.Pause(h.life, fatalTimeout)
	return err
}
