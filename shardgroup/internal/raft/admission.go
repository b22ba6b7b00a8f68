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

// The Raft log and the store hold one replica together: the log has what is
// acknowledged, the store what was applied and may be gone from the log. One
// without the other, or of another time than the other, must never be started:
// it would lose acknowledged writes without a word, hang or crash. So each keeps
// what the other can be held against:
//
//	store, namespace 0, bucket "replicas": group id → replica id (8 bytes each,
//	    big endian). The replicas of the node, recorded before their logs exist.
//	store, namespace 0, bucket "removed": group id → the last replica that was
//	    removed from the node. Ids grow: none up to it is ever started again,
//	    however old the map is that names it.
//	raft/synced-GROUP: the last entry (decimal) that the store was known to hold
//	    when it was synced last. The log may be compacted up to there.
const nodeNamespace = 0

var (
	replicasBucket = []byte("replicas")
	removedBucket  = []byte("removed")
)

// inventory is the node's record of its replicas, and what the Raft log and the store say of them.
type inventory struct {
	dataDir string
	nodeID  string
	engine  *kv.Engine
	// Shared by the groups.
	cache   *statemachine.Cache
	raftLog raftLogKeeper
	log     *zap.Logger
}

func (i *inventory) raftDir() string { return filepath.Join(i.dataDir, "raft") }

// halves is what is known of a replica before it starts.
type halves struct {
	// Replica ids: as the directory says, as the store has recorded (0: none), the last
	// one that was removed, and the one whose removal has begun.
	replicaID, recorded, removed, removing uint64
	// Whether the Raft log knows the replica.
	logged bool
	// The last entry that the store holds, and that it was known to hold.
	applied, synced uint64
}

// ErrReplaced means that the directory holds a replica of the group that is not
// the one of the map: that one left the group, and is removed first.
var ErrReplaced = errors.New("the store holds another replica of the group")

// ErrRemoved means that the replica was removed from the directory: its log and
// its votes are forgotten.
var ErrRemoved = errors.New("the replica was removed from this node")

// fault says why the two halves do not belong together, or returns nil.
func (h halves) fault() error {
	switch {
	case h.replicaID <= h.removed || h.replicaID == h.removing:
		return ErrRemoved
	case h.recorded == 0 && h.logged:
		return errors.New("there is a Raft log, but the store does not know the group")
	case h.recorded == 0 && h.applied > 0:
		return fmt.Errorf("the store holds data up to entry %d of a group that it does not know", h.applied)
	case h.recorded != 0 && h.recorded != h.replicaID:
		return ErrReplaced
	case !h.logged && h.applied > 0:
		return fmt.Errorf("the store holds data up to entry %d, but the Raft log is gone", h.applied)
	case h.applied < h.synced:
		return fmt.Errorf("the store is older than the Raft log: it holds data up to entry %d, the log begins after entry %d", h.applied, h.synced)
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
	h := halves{replicaID: replicaID, logged: logged}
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
		return fmt.Errorf("group %d: %w: it has replica %d, the map names replica %d", groupID, ErrReplaced, h.recorded, h.replicaID)
	case errors.Is(fault, ErrRemoved):
		return fmt.Errorf("group %d: %w: replica %d cannot come back", groupID, ErrRemoved, h.replicaID)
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

// StoredMap returns the map in a store's replica of the directory, and nil if there is none or it is damaged:
// the node's copy of the map takes its place then.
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

// lostFile, in the Raft log's directory, says that the log lost its end: what it tells.
const lostFile = "lost-end"

// admitLogs demands that no group's store is ahead of its log, before any replica starts: all
// groups share the log, so what one of them lost tells of the others.
func (i *inventory) admitLogs(removing map[uint64]uint64) error {
	recorded, err := i.Recorded()
	if err != nil {
		return err
	}
	for _, groupID := range slices.Sorted(maps.Keys(recorded)) {
		if removing[groupID] != 0 {
			continue // one of the two may be gone already
		}
		// A damaged replica fails when it starts, and the others run.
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

// lostEnd notes that the Raft log does not hold what it had acknowledged, and returns the fault that ends the
// node for good. A disk that forgets what it had synced forgets the last writes of all groups, votes among them, and a replica that
// forgot them must never vote again under its id. The group that finds out is one of them.
func (i *inventory) lostEnd(groupID, last, acknowledged uint64) error {
	what := fmt.Sprintf("group %d: the Raft log lost its end: it ends at entry %d, the node had acknowledged entry %d", groupID, last, acknowledged)
	if err := durable.Write(i.raftDir(), lostFile, []byte(what+"\n")); err != nil {
		i.log.Error("cannot note that the Raft log lost its end; the next start finds it out again", zap.Error(err))
	}
	return i.lost(what)
}

func (i *inventory) lost(what string) error {
	return fault.Unusable(i.dataDir, i.nodeID,
		"%s: the disk did not keep what it said was synced, and the other groups' replicas may lack votes and entries, too: check the disk", what)
}

// checkLog demands that there is a Raft log if replicas are recorded: they are
// recorded once there is one. Without it a replica whose store has not been synced
// yet would look like one that never began.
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

// checkLost refuses a log that lost its end.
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

// readID returns the replica id that a bucket has for a group, 0 for none.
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

// recordReplica is durable when it returns.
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
		return 0, fault.Unusable(filepath.Dir(raftDir), "", "%s is damaged", filepath.Join(raftDir, syncedFile(groupID)))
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
