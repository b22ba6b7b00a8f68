package raft

import (
	"errors"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/skerrydb/skerry/shardgroup/raftlog"
)

// raftLogKeeper keeps the log that it opens for dragonboat, which shows it only once a replica runs.
type raftLogKeeper struct {
	raftlog.Factory
	store *writeOuts
	log   atomic.Pointer[raftlog.Log]
}

var errNoLog = errors.New("the Raft log is not open")

// Create implements config.LogDBFactory.
func (k *raftLogKeeper) Create(host config.NodeHostConfig, told config.LogDBCallback, dirs, walDirs []string) (raftio.ILogDB, error) {
	log, err := k.Factory.Create(host, told, dirs, walDirs)
	if opened, ok := log.(*raftlog.Log); ok && err == nil {
		k.log.Store(opened)
		log = guardedLog{opened, k.store}
	}
	return log, err
}

// record returns a replica's last snapshot record, an empty one for none.
func (k *raftLogKeeper) record(groupID, replicaID uint64) (raftpb.Snapshot, error) {
	log := k.log.Load()
	if log == nil {
		return raftpb.Snapshot{}, errNoLog
	}
	return log.GetSnapshot(groupID, replicaID)
}

// snapshot returns its index.
func (k *raftLogKeeper) snapshot(groupID, replicaID uint64) (uint64, error) {
	record, err := k.record(groupID, replicaID)
	return record.Index, err
}

// last returns where a replica's log ends.
func (k *raftLogKeeper) last(groupID, replicaID uint64) (uint64, error) {
	log := k.log.Load()
	if log == nil {
		return 0, errNoLog
	}
	return log.Last(groupID, replicaID)
}

// unrecorded is the work that a replica's log holds since its last snapshot record: what a start reads.
func (k *raftLogKeeper) unrecorded(groupID, replicaID uint64) (int64, error) {
	log := k.log.Load()
	if log == nil {
		return 0, errNoLog
	}
	entries, bytes, err := log.SinceSnapshot(groupID, replicaID)
	return workOf(int(entries), int(bytes)), err
}

// trim removes what a replica's log holds before its last snapshot record.
func (k *raftLogKeeper) trim(groupID, replicaID uint64) error {
	index, err := k.snapshot(groupID, replicaID)
	if err != nil || index == 0 {
		return err
	}
	return k.log.Load().RemoveEntriesTo(groupID, replicaID, index)
}
