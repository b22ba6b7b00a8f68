package raft

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lni/dragonboat/v4/raftpb"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/storage/paced"
)

// Where dragonboat keeps snapshots that a replica was sent:
//
//	raft/HOST/DEPLOYMENT/snapshot-part-PART/snapshot-GROUP-REPLICA/
//	    snapshot-INDEX-FROM.receiving/      until it is complete
//	    snapshot-INDEX/snapshot-INDEX.gbsnap   one that the log's snapshot record does not name is of no use
const receivingSuffix = ".receiving"

// removeReceived removes what was received of a snapshot that is given up. Dragonboat does it minutes
// later.
func (h *Host) removeReceived(g *Replica, chunk raftpb.Chunk) {
	pattern := filepath.Join(snapshotDirs(h.raftDir(), fmt.Sprint(g.GroupID), fmt.Sprint(g.ID)), fmt.Sprintf("snapshot-%016X-*"+receivingSuffix, chunk.Index))
	if err := removeAll(pattern); err != nil {
		h.log.Warn("what was received of a group's data cannot be removed; the next start does it", zap.Uint64("group", g.GroupID), zap.Error(err))
	}
}

// globEscaper makes a pattern that matches just one path.
var globEscaper = strings.NewReplacer(`\`, `\\`, "[", `\[`, "*", `\*`, "?", `\?`)

// snapshotDirs matches the folder in which dragonboat keeps a replica's snapshots.
func snapshotDirs(raftDir, groupID, replicaID string) string {
	return filepath.Join(globEscaper.Replace(raftDir), "*", "*", "snapshot-part-*", "snapshot-"+groupID+"-"+replicaID)
}

func removeAll(pattern string) error {
	found, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, path := range found {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}

// newestSnapshot returns the size of the snapshot that a replica was sent last, 0 if there is none.
func newestSnapshot(raftDir string, groupID, replicaID uint64) uint64 {
	found, err := filepath.Glob(filepath.Join(snapshotDirs(raftDir, fmt.Sprint(groupID), fmt.Sprint(replicaID)), "snapshot-*", "*.gbsnap"))
	if err != nil || len(found) == 0 {
		return 0
	}
	// Names are in the order of their indexes.
	info, err := os.Stat(found[len(found)-1])
	if err != nil {
		return 0
	}
	return uint64(info.Size())
}

// removeUnused removes what was received of snapshots and is of no use, of all replicas: dragonboat does it
// only for those that it starts. Nothing is received yet.
func (h *Host) removeUnused() error {
	replicas := snapshotDirs(h.raftDir(), "*", "*")
	if err := removeAll(filepath.Join(replicas, "*"+receivingSuffix)); err != nil {
		return err
	}
	complete, err := filepath.Glob(filepath.Join(replicas, "snapshot-*"))
	if err != nil {
		return err
	}
	for _, path := range complete {
		var groupID, replicaID uint64
		index, err := strconv.ParseUint(strings.TrimPrefix(filepath.Base(path), "snapshot-"), 16, 64)
		if err != nil {
			continue
		}
		if _, err := fmt.Sscanf(filepath.Base(filepath.Dir(path)), "snapshot-%d-%d", &groupID, &replicaID); err != nil {
			continue
		}
		recorded, err := h.raftLog.snapshot(groupID, replicaID)
		if paced.IsDamage(err) {
			continue // the replica will not start
		}
		if err != nil {
			return err
		}
		if recorded == index {
			continue
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}
