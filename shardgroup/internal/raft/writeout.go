package raft

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/skerrydb/skerry/storage/kv"
)

// writeOuts enforces the rule "no record before its data": the log may rely on a snapshot record only after the store has
// flushed all entries that the record covers.
//
// Dragonboat would ensure that by calling Sync for each record and every three minutes. But the group can neither apply nor read
// during Sync, and a flush takes up to 0.6 s. So this type flushes the store just before the record is saved, while the group keeps
// working. Sync itself flushes only after a snapshot was received.
type writeOuts struct {
	engine  *kv.Engine
	raftDir string
	log     *raftLogKeeper
	// applied returns, for each replica, an index up to which the store holds all entries.
	applied func() map[raftio.NodeInfo]uint64

	writing sync.Mutex
	// written holds each replica's applied index at the start of the last flush.
	written map[raftio.NodeInfo]uint64

	noting sync.Mutex
}

// upTo makes a group's entries durable in the store up to the given index, and records that index (see admission.go).
func (w *writeOuts) upTo(groupID, replicaID, applied uint64) error {
	if synced, err := readSynced(w.raftDir, groupID); err != nil || synced >= applied {
		return err
	}
	if err := w.writeOut(raftio.NodeInfo{ShardID: groupID, ReplicaID: replicaID}, applied); err != nil {
		return err
	}
	w.noting.Lock()
	defer w.noting.Unlock()
	if synced, err := readSynced(w.raftDir, groupID); err != nil || synced >= applied {
		return err
	}
	return writeSynced(w.raftDir, groupID, applied)
}

// writeOut flushes the store, unless the last flush already covered the given entry. That check matters because the snapshot records
// of one round arrive here one after another, and each needless flush would add a table that the store must compact.
func (w *writeOuts) writeOut(of raftio.NodeInfo, entry uint64) error {
	w.writing.Lock()
	defer w.writing.Unlock()
	if w.written[of] >= entry {
		return nil
	}
	applied := w.applied()
	if err := w.engine.Sync(); err != nil {
		return err
	}
	w.written = applied
	return nil
}

// applied returns each replica's applied index as of its last completed update. It does not read the index from the store, because a commit becomes visible in
// the store before Sync is guaranteed to flush it.
func (h *Host) applied() map[raftio.NodeInfo]uint64 {
	all := map[raftio.NodeInfo]uint64{}
	for _, g := range h.Replicas() {
		all[raftio.NodeInfo{ShardID: g.GroupID, ReplicaID: g.ID}] = g.updated.Load()
	}
	return all
}

// afterReceipt calls upTo for a snapshot that came from another node. Dragonboat saves the record of such a snapshot first, and
// deletes the snapshot's file after Sync.
func (w *writeOuts) afterReceipt(groupID, replicaID, applied uint64) error {
	record, err := w.log.record(groupID, replicaID)
	if err != nil {
		return err
	}
	return w.upTo(groupID, replicaID, min(applied, record.OnDiskIndex))
}
