package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/paced"
)

// A replica consists of its Raft log and its store. The log has the acknowledged entries. The store has the applied entries, which the
// log may have dropped. A replica must never start if its log or its store is missing, or is an older copy than the other: it would
// silently lose acknowledged writes, hang or crash. These records are used to check that log and store match:
//
//	store, namespace 0, bucket "replicas": group id → replica id (8 bytes each, big endian).
//	    The node's replicas. Each is recorded before its log exists.
//	store, namespace 0, bucket "removed": group id → the last replica id removed from the node.
//	    Ids only grow, so no id up to this one starts again, even if an old map names it.
//	raft/synced-GROUP: the index (decimal) of the last entry that the store held at its last sync.
//	    The log may be truncated up to that index.
const nodeNamespace = 0

var (
	replicasBucket = []byte("replicas")
	removedBucket  = []byte("removed")
)

// inventory keeps the node's list of replicas, and checks it against the Raft log and the store.
type inventory struct {
	dataDir string
	nodeID  string
	engine  *kv.Engine
	// cache is shared by all groups.
	cache   *statemachine.Cache
	raftLog raftLogKeeper
	log     *zap.Logger
}

func (i *inventory) raftDir() string { return filepath.Join(i.dataDir, "raft") }

// replicaState is what the log, the store and the map say about a replica before it starts.
type replicaState struct {
	// These are replica ids of the group: the id in the map, the id recorded in the store (0 for none), the id of the last replica
	// that was removed from this node, and the id of the replica that is being removed.
	replicaID, recorded, removed, removing uint64
	// logged reports whether the Raft log knows the replica.
	logged bool
	// applied is the index of the last entry that the store has now, and synced is the index that it had at its last recorded sync.
	applied, synced uint64
}

// ErrReplaced means that the data directory holds a different replica of the group than the map names. The old replica has left
// the group, and must be removed first.
var ErrReplaced = errors.New("the store holds another replica of the group")

// ErrRemoved means that the replica was removed from the data directory, together with its log and its votes.
var ErrRemoved = errors.New("the replica was removed from this node")

// fault returns an error if the log and the store do not belong together.
func (h replicaState) fault() error {
	switch {
	case h.replicaID <= h.removed || h.replicaID == h.removing:
		return ErrRemoved
	case h.recorded == 0 && h.logged:
		return errors.New("there is a Raft log, but the store does not know the group")
	case h.recorded == 0 && h.applied > 0:
		return fmt.Errorf("the store holds the group's data up to entry %d, but has no record of a replica of the group", h.applied)
	case h.recorded != 0 && h.recorded != h.replicaID:
		return ErrReplaced
	case !h.logged && h.applied > 0:
		return fmt.Errorf("the store holds data up to entry %d, but the Raft log is gone", h.applied)
	case h.applied < h.synced:
		return fmt.Errorf("the store is older than the Raft log: it holds data up to entry %d, the log starts after entry %d", h.applied, h.synced)
	default:
		return nil
	}
}

// admit decides whether a replica may start, and records it.
func (i *inventory) admit(groupID, replicaID uint64, logged bool) error {
	local, err := i.engine.DB(nodeNamespace)
	if err != nil {
		return err
	}
	groupDB, err := i.engine.DB(groupID)
	if err != nil {
		return err
	}
	h := replicaState{replicaID: replicaID, logged: logged}
	if h.recorded, err = readID(local, replicasBucket, groupID); err != nil {
		return err
	}
	if h.removed, err = readID(local, removedBucket, groupID); err != nil {
		return err
	}
	if h.removing, err = readID(local, removingBucket, groupID); err != nil {
		return err
	}
	if h.applied, err = statemachine.NewData(groupDB, i.cache).Open(nil); err != nil {
		return err
	}
	if h.synced, err = readSynced(i.raftDir(), groupID); err != nil {
		return err
	}
	switch fault := h.fault(); {
	case errors.Is(fault, ErrReplaced):
		return fmt.Errorf("group %d: %w: the store has replica %d, but the range map names replica %d", groupID, ErrReplaced, h.recorded, h.replicaID)
	case errors.Is(fault, ErrRemoved):
		return fmt.Errorf("group %d: %w: replica %d cannot be started again", groupID, ErrRemoved, h.replicaID)
	case fault != nil:
		return i.mismatch(groupID, fault)
	}
	if h.recorded != 0 {
		return nil
	}
	return recordReplica(i.engine, local, groupID, replicaID)
}

// DirectoryMap returns the map as the node's replica of the directory has applied it, nil if it has none.
func (i *inventory) DirectoryMap() (*clusterv1.RangeMap, error) { return StoredMap(i.engine) }

// StoredMap returns the map from the directory replica in a store. It returns nil if that replica is missing or damaged; the
// caller then uses the node's own copy of the map.
func StoredMap(engine *kv.Engine) (*clusterv1.RangeMap, error) {
	var answer any
	err := catch(func() error {
		db, err := engine.DB(clusterv1.DirectoryGroup)
		if err == nil {
			answer, err = statemachine.NewDirectory(db, statemachine.NewCache(0)).Lookup(statemachine.ReadMap{})
		}
		return err
	})
	if paced.IsDamage(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("directory: %w", err)
	}
	return answer.(*clusterv1.RangeMap), nil
}

// lostFile, in the Raft directory, marks a log that lost acknowledged entries. It holds the error text.
const lostFile = "lost-end"

// admitLogs checks, before any replica starts, that no group's store is ahead of its log. All groups share the log, so if one of
// them lost entries, the others may have too.
func (i *inventory) admitLogs(removing map[uint64]uint64) error {
	recorded, err := i.Recorded()
	if err != nil {
		return err
	}
	for _, groupID := range slices.Sorted(maps.Keys(recorded)) {
		if removing[groupID] != 0 {
			continue // its log or store may already be deleted
		}
		// Ignore damage here: the damaged replica fails when it starts, and the other replicas can still run.
		if err := i.admitLog(groupID, recorded[groupID]); err != nil && !paced.IsDamage(err) {
			return err
		}
	}
	return nil
}

func (i *inventory) admitLog(groupID, replicaID uint64) (err error) {
	defer kv.Unreadable(&err)
	db, err := i.engine.DB(groupID)
	if err != nil {
		return err
	}
	applied, err := statemachine.NewData(db, i.cache).Open(nil)
	if err != nil {
		return err
	}
	last, err := i.raftLog.last(groupID, replicaID)
	if err != nil {
		return err
	}
	if applied > last {
		return i.mismatch(groupID, fmt.Errorf("the Raft log is older than the store: it ends at entry %d, the store holds data up to entry %d", last, applied))
	}
	return nil
}

// lostEnd records that the Raft log has lost acknowledged entries, and returns the error that stops the node permanently. The whole
// node stops, even if only one group noticed the loss. The reason is that a disk that loses synced data loses the latest writes of all
// groups, including votes, and a replica that forgot a vote must never vote again under its id.
func (i *inventory) lostEnd(groupID, last, acknowledged uint64) error {
	what := fmt.Sprintf("group %d: the Raft log lost its last entries: it ends at entry %d, but the node had acknowledged entry %d", groupID, last, acknowledged)
	if err := durable.Write(i.raftDir(), lostFile, []byte(what+"\n")); err != nil {
		i.log.Error("cannot record that the Raft log lost acknowledged entries; the next start will detect the loss again", zap.Error(err))
	}
	return i.lost(what)
}

func (i *inventory) lost(what string) error {
	return fault.Unusable(i.dataDir, i.nodeID,
		"%s: the disk lost synced writes, so the replicas of other groups may have lost votes and entries too: check the disk", what)
}

// checkLog checks that the Raft log exists if the store records any replicas. Without this check, a replica that lost its log
// before its store was synced would look like a new replica.
func (i *inventory) checkLog() error {
	recorded, err := i.Recorded()
	if err != nil || len(recorded) == 0 {
		return err
	}
	if _, err := os.Stat(filepath.Join(i.raftDir(), raftStatusFile)); errors.Is(err, fs.ErrNotExist) {
		return fault.Unusable(i.dataDir, i.nodeID, "the store has %d replicas, but the Raft log is gone", len(recorded))
	} else {
		return err
	}
}

// checkLost returns an error if an earlier run found that the log had lost acknowledged entries.
func (i *inventory) checkLost() error {
	what, err := os.ReadFile(filepath.Join(i.raftDir(), lostFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return i.lost(strings.TrimSpace(string(what)))
}

func (i *inventory) mismatch(groupID uint64, what error) error {
	return fault.Unusable(i.dataDir, i.nodeID, "group %d: %w", groupID, what)
}

// readID returns the replica id that the named bucket of the store holds for a group, or 0 if it holds none.
func readID(local *kv.DB, name []byte, groupID uint64) (uint64, error) {
	var replicaID uint64
	err := local.View(func(tx *kv.Tx) error {
		if bucket := tx.Bucket(name); bucket != nil {
			if stored := bucket.Get(binary.BigEndian.AppendUint64(nil, groupID)); len(stored) == 8 {
				replicaID = binary.BigEndian.Uint64(stored)
			}
		}
		return nil
	})
	return replicaID, err
}

// recordReplica adds a replica to the node's list, and syncs the store.
func recordReplica(engine *kv.Engine, local *kv.DB, groupID, replicaID uint64) error {
	err := local.Update(func(tx *kv.Tx) error { return putID(tx, replicasBucket, groupID, replicaID) })
	if err != nil {
		return err
	}
	return engine.Sync()
}

func syncedFile(groupID uint64) string { return fmt.Sprintf("synced-%d", groupID) }

func readSynced(raftDir string, groupID uint64) (uint64, error) {
	content, err := os.ReadFile(filepath.Join(raftDir, syncedFile(groupID)))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	synced, err := strconv.ParseUint(strings.TrimSpace(string(content)), 10, 64)
	if err != nil {
		return 0, fault.Unusable(filepath.Dir(raftDir), "", "%s is corrupt", filepath.Join(raftDir, syncedFile(groupID)))
	}
	return synced, nil
}

func writeSynced(raftDir string, groupID, applied uint64) error {
	return durable.Write(raftDir, syncedFile(groupID), []byte(strconv.FormatUint(applied, 10)+"\n"))
}

// Recorded returns the replicas of the node, group id to replica id.
func (i *inventory) Recorded() (map[uint64]uint64, error) { return i.readIDs(replicasBucket) }

func (i *inventory) readIDs(name []byte) (_ map[uint64]uint64, err error) {
	defer kv.Unreadable(&err)
	local, err := i.engine.DB(nodeNamespace)
	if err != nil {
		return nil, err
	}
	ids := map[uint64]uint64{}
	err = local.View(func(tx *kv.Tx) error {
		bucket := tx.Bucket(name)
		if bucket == nil {
			return nil
		}
		return bucket.ForEach(func(k, v []byte) error {
			if len(k) == 8 && len(v) == 8 {
				ids[binary.BigEndian.Uint64(k)] = binary.BigEndian.Uint64(v)
			}
			return nil
		})
	})
	return ids, err
}

func putID(tx *kv.Tx, name []byte, groupID, replicaID uint64) error {
	bucket, err := tx.CreateBucketIfNotExists(name)
	if err != nil {
		return err
	}
	return bucket.Put(binary.BigEndian.AppendUint64(nil, groupID), binary.BigEndian.AppendUint64(nil, replicaID))
}
