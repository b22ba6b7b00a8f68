package membership

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

const (
	reconcileInterval = 5 * time.Second
	// reconcileRetry is the wait after a pass that left work undone. It is used instead of reconcileInterval.
	reconcileRetry = 500 * time.Millisecond
)

// reconciler makes the node run the replicas that the map places here.
type reconciler struct {
	*common

	mu     sync.RWMutex
	faults map[uint64]error // by group id, why the replica cannot be started
}

// reconcile makes the node run exactly the replicas that the map places on it. It compares actual and desired state periodically, so
// it depends on no notification and retries whatever failed.
func (r *reconciler) reconcile(ctx context.Context) {
	for ctx.Err() == nil {
		wait := reconcileInterval
		if m := r.cluster.Map(); m != nil && !r.reconcileOnce(ctx, m) {
			wait = reconcileRetry
		}
		loops.PauseUnless(ctx, wait, r.kick)
	}
}

// reconcileOnce runs one pass, and reports whether the running replicas now match the map.
func (r *reconciler) reconcileOnce(ctx context.Context, m *clusterv1.Map) bool {
	if r.host.Suspended() {
		return true
	}
	recorded, err := r.host.Recorded()
	if err != nil {
		r.log.Error("cannot read which replicas the node has", zap.Error(err))
		return false
	}
	// Start replicas first, because their groups are waiting for them, and a removal may block.
	settled := true
	for _, record := range m.Proto().GetGroups() {
		if record.ReplicaOn(r.cluster.ID()) != nil && ctx.Err() == nil {
			settled = r.ensure(record) && settled
		}
	}
	marked, waiting, err := r.host.FinishRemovals()
	if err != nil {
		r.log.Error("cannot read which replicas are being removed", zap.Error(err))
		return false
	}
	settled = settled && waiting == 0
	if len(marked) > waiting {
		loops.Wake(r.kick) // a new replica may have been waiting for this removal
	}
	surplus := map[uint64]uint64{}
	for groupID, replicaID := range recorded {
		if marked[groupID] == 0 && m.Group(groupID).ReplicaOn(r.cluster.ID()).GetReplicaId() != replicaID {
			surplus[groupID] = replicaID
		}
	}
	if removed := r.removeSurplus(ctx, surplus); removed > 0 {
		loops.Wake(r.kick) // a new replica may have been waiting for this removal
	} else if len(surplus) > 0 {
		settled = false
	}
	return settled
}

// ensure starts a replica that the map places on this node. It returns false if the start must be retried.
func (r *reconciler) ensure(record *clusterv1.Group) bool {
	id := record.GetGroupId()
	started, err := r.host.Place(record)
	if errors.Is(err, raft.ErrSuspended) {
		return false // the host was suspended after this pass started
	}
	changed := r.note(id, err)
	switch {
	case errors.Is(err, raft.ErrStopped):
		return true // the failure is already logged, and retrying would not help
	case started && err == nil:
		r.log.Info("a replica starts", zap.Uint64("group", id), zap.Uint64("replica", record.ReplicaOn(r.cluster.ID()).GetReplicaId()))
	case started && changed && !errors.Is(err, raft.ErrReplaced) && r.life.Err() == nil:
		r.log.Warn("a replica cannot be started, will try again", zap.Uint64("group", id), zap.Error(err))
	}
	return err == nil
}

// note records why a replica cannot be started, and reports whether the reason has changed.
func (r *reconciler) note(groupID uint64, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.faults[groupID]
	if err == nil {
		delete(r.faults, groupID)
		return before != nil
	}
	r.faults[groupID] = err
	return before == nil || before.Error() != err.Error()
}

// absent describes the replicas that should run on this node but do not.
func (r *reconciler) absent() []*nodev1.GroupReplica {
	m := r.cluster.Map()
	if m == nil {
		return nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	var absent []*nodev1.GroupReplica
	for _, record := range m.Proto().GetGroups() {
		own := record.ReplicaOn(r.cluster.ID())
		if own == nil || r.host.Replica(record.GetGroupId()) != nil {
			continue
		}
		replica := &nodev1.GroupReplica{GroupId: record.GetGroupId(), ReplicaId: own.GetReplicaId()}
		switch fault := r.faults[record.GetGroupId()]; {
		case r.host.Suspended():
			replica.State, replica.Error = nodev1.ReplicaState_REPLICA_STATE_SUSPENDED, "stopped until the disk has space"
		case fault != nil:
			replica.State, replica.Error = nodev1.ReplicaState_REPLICA_STATE_FAILED, fault.Error()
		default:
			replica.Error = "not started yet"
		}
		r.host.DescribeFailure(replica)
		absent = append(absent, replica)
	}
	return absent
}
