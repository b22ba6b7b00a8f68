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

// Dragonboat keeps the snapshots that a replica receives in these folders:
//
//	raft/HOST/DEPLOYMENT/snapshot-part-PART/snapshot-GROUP-REPLICA/
//	    snapshot-INDEX-FROM.receiving/          while it is being received
//	    snapshot-INDEX/snapshot-INDEX.gbsnap    when complete; unused unless the log's snapshot record names it
const receivingSuffix = ".receiving"

// removeReceived deletes the partial files of a refused snapshot. Dragonboat would do that only minutes later.
func (h *Host) removeReceived(g *Replica, chunk raftpb.Chunk) {
	pattern := filepath.Join(snapshotDirs(h.raftDir(), fmt.Sprint(g.GroupID), fmt.Sprint(g.ID)), fmt.Sprintf("snapshot-%016X-*"+receivingSuffix, chunk.Index))
	if err := removeAll(pattern); err != nil {
		h.log.Warn("cannot delete a partially received snapshot; it will be deleted at the next start", zap.Uint64("group", g.GroupID), zap.Error(err))
	}
}

// globEscaper escapes a path, so that it matches only itself in a glob pattern.
var globEscaper = strings.NewReplacer(`\`, `\\`, "[", `\[`, "*", `\*`, "?", `\?`)

// snapshotDirs returns a glob pattern for the folder in which dragonboat keeps a replica's snapshots.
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
	// The names sort by index, so the last one is the newest.
	info, err := os.Stat(found[len(found)-1])
	if err != nil {
		return 0
	}
	return uint64(info.Size())
}

// removeUnused deletes the partial and unused snapshots of all replicas. Dragonboat does that only for the replicas that it
// starts. It must be called before any snapshot can arrive.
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
			continue // skip the damaged replica, which will not start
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
