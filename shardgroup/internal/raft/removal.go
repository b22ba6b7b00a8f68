package raft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/storage/kv"
)

// A replica's data is removed in steps, each of which may be repeated:
//
//	confirmed ─► marked ─► stopped ─► log removed ─► store emptied ─► forgotten
//
// A marked replica never starts again. After a crash, the remaining steps are completed. The mark is stored here:
//
//	store, namespace 0, bucket "removing": group id → replica id.
//
// The last step moves the replica's id to the bucket "removed"; see admission.go.
var removingBucket = []byte("removing")

const (
	removeTimeout = 30 * time.Second
)

// RemoveReplica deletes a replica. The caller must have confirmed that the replica has left its group.
func (h *Host) RemoveReplica(groupID, replicaID uint64) error {
	local, err := h.engine.DB(nodeNamespace)
	if err != nil {
		return err
	}
	err = local.Update(func(tx *kv.Tx) error { return putID(tx, removingBucket, groupID, replicaID) })
	if err = errors.Join(err, h.engine.Sync()); err != nil {
		return err
	}
	return h.finishRemoval(groupID, replicaID)
}

// FinishRemovals continues the removals that a crash or an error interrupted. It returns all marked replicas, and the number of
// removals that are still pending. A failing removal does not block the others, and its replica is not started. Calls must not
// be concurrent.
func (h *Host) FinishRemovals() (marked map[uint64]uint64, waiting int, err error) {
	if marked, err = h.readIDs(removingBucket); err != nil {
		return nil, 0, err
	}
	for groupID, replicaID := range marked {
		err := h.finishRemoval(groupID, replicaID)
		if err == nil {
			delete(h.unremoved, groupID)
			continue
		}
		waiting++
		if h.life.Err() == nil && h.unremoved[groupID] != err.Error() {
			h.unremoved[groupID] = err.Error()
			h.log.Warn("a replica that left its group cannot be removed, will try again",
				zap.Uint64("group", groupID), zap.Uint64("replica", replicaID), zap.Error(err))
		}
	}
	return marked, waiting, nil
}

// finishRemoval completes the removal of a marked replica.
func (h *Host) finishRemoval(groupID, replicaID uint64) error {
	if g := h.Replica(groupID); g != nil && g.ID == replicaID {
		h.halt(g)
	}
	if err := h.Eraser.EraseLog(groupID, replicaID); err != nil {
		return err
	}
	if err := h.Eraser.EraseStore(groupID); err != nil {
		return err
	}
	local, err := h.engine.DB(nodeNamespace)
	if err != nil {
		return err
	}
	err = local.Update(func(tx *kv.Tx) error {
		if err := putID(tx, removedBucket, groupID, replicaID); err != nil {
			return err
		}
		for _, name := range [][]byte{replicasBucket, removingBucket} {
			if bucket := tx.Bucket(name); bucket != nil {
				if err := bucket.Delete(binary.BigEndian.AppendUint64(nil, groupID)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err = errors.Join(err, h.engine.Sync()); err != nil {
		return err
	}
	h.forgetFailure(groupID)
	h.log.Info("removed a replica that left its group", zap.Uint64("group", groupID), zap.Uint64("replica", replicaID))
	return nil
}

// Eraser deletes the data of a replica that is marked and stopped. Both steps may be repeated.
type Eraser interface {
	EraseLog(groupID, replicaID uint64) error
	EraseStore(groupID uint64) error
}

type eraser struct{ host *Host }

func (e eraser) EraseLog(groupID, replicaID uint64) error {
	ctx, cancel := context.WithTimeout(e.host.life, removeTimeout)
	defer cancel()
	if err := e.host.raft.SyncRemoveData(ctx, groupID, replicaID); err != nil {
		return fmt.Errorf("remove the Raft log of group %d: %w", groupID, err)
	}
	return nil
}

func (e eraser) EraseStore(groupID uint64) error {
	if err := e.host.engine.Drop(groupID); err != nil {
		return fmt.Errorf("remove the data of group %d: %w", groupID, err)
	}
	// Remove the file durably: if it reappeared after a crash, the group's next replica on this node would not be allowed to start.
	return durable.Remove(e.host.raftDir(), syncedFile(groupID))
}
