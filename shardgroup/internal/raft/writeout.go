package raft

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/skerrydb/skerry/storage/kv"
)

// writeOuts keeps the rule "no record before its data": the log relies on a snapshot record only once
// the store has written out all that the record stands for.
//
// Dragonboat would see to that by Sync, for each record and every three minutes. But it lets a group
// neither apply nor read meanwhile, and a write-out takes up to 0.6 s. So the store is written out
// when the record is about to be saved, while the group goes on, and Sync does only what is left.
type writeOuts struct {
	engine  *kv.Engine
	raftDir string
	log     *raftLogKeeper
	// Tells of each replica an entry up to which the store holds all.
	applied func() map[raftio.NodeInfo]uint64

	writing sync.Mutex
	// What was applied when the last write-out began.
	written map[raftio.NodeInfo]uint64

	noting sync.Mutex
}

// upTo makes the store durable, which holds a group's entries up to one, and notes that (see admission.go).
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

// writeOut does nothing if the last one had the entry. The records of a round come here one after the
// other, and each write-out is a table more to merge, however small.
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

// applied goes by updates that have ended: the store shows a commit before Sync knows of it.
func (h *Host) applied() map[raftio.NodeInfo]uint64 {
	all := map[raftio.NodeInfo]uint64{}
	for _, g := range h.Replicas() {
		all[raftio.NodeInfo{ShardID: g.GroupID, ReplicaID: g.ID}] = g.updated.Load()
	}
	return all
}

// afterReceipt is upTo for the record of a snapshot that came from another node: dragonboat saves that
// first, and drops the snapshot's data after Sync.
func (w *writeOuts) afterReceipt(groupID, replicaID, applied uint64) error {
	record, err := w.log.record(groupID, replicaID)
	if err != nil {
		return err
	}
	return w.upTo(groupID, replicaID, min(applied, record.OnDiskIndex))
}
