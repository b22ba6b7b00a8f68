package raft

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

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

	noting sync.Mutex
}

// upTo makes the store durable, which holds a group's entries up to one, and notes that (see admission.go).
func (w *writeOuts) upTo(groupID, applied uint64) error {
	if synced, err := readSynced(w.raftDir, groupID); err != nil || synced >= applied {
		return err
	}
	if err := w.engine.Sync(); err != nil {
		return err
	}
	w.noting.Lock()
	defer w.noting.Unlock()
	if synced, err := readSynced(w.raftDir, groupID); err != nil || synced >= applied {
		return err
	}
	return writeSynced(w.raftDir, groupID, applied)
}

// afterReceipt is upTo for the record of a snapshot that came from another node: dragonboat saves that
// first, and drops the snapshot's data after Sync.
func (w *writeOuts) afterReceipt(groupID, replicaID, applied uint64) error {
	record, err := w.log.record(groupID, replicaID)
	if err != nil {
		return err
	}
	return w.upTo(groupID, min(applied, record.OnDiskIndex))
}

// guardedLog is the log as dragonboat gets it.
type guardedLog struct {
	raftio.ILogDB
	store *writeOuts
}

// SaveSnapshots is called for the records that a replica makes itself.
func (l guardedLog) SaveSnapshots(updates []raftpb.Update) error {
	for i := range updates {
		if err := l.store.upTo(updates[i].ShardID, updates[i].Snapshot.OnDiskIndex); err != nil {
			return err
		}
	}
	return l.ILogDB.SaveSnapshots(updates)
}
