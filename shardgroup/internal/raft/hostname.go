package raft

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/skerrydb/skerry/internal/fsync"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Dragonboat keeps its files in a folder named after the host, and refuses a folder that another host wrote. But a node's
// identity is in its data directory, and containers get a new host name at each start. So followHostname adapts the files to the
// current host name before the Raft log is opened.
//
//	raft/dragonboat.ds      which host wrote this: 8 bytes of MD5, then a
//	                        raftpb.RaftDataStatus
//	raft/HOST/DEPLOYMENT/   the log
//
// Without that, a new host name would silently start an empty log although the store holds data. The folder is renamed first, and then
// the file is rewritten. After a crash between the two steps, the next start completes the work.
const raftStatusFile = "dragonboat.ds"

func followHostname(raftDir, hostname string, deployment uint64) error {
	entries, err := os.ReadDir(raftDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var hosts []string
	for _, entry := range entries {
		if entry.IsDir() {
			hosts = append(hosts, entry.Name())
		}
	}
	switch {
	case len(hosts) > 1:
		return fmt.Errorf("%w: %s holds the Raft logs of %d hosts (%v); only one can be this node's: move the others out of the data directory",
			fault.ErrDataDir, raftDir, len(hosts), hosts)
	case len(hosts) == 1 && hosts[0] != hostname:
		if err := os.Rename(filepath.Join(raftDir, hosts[0]), filepath.Join(raftDir, hostname)); err != nil {
			return err
		}
		if err := fsync.Dir(os.Open, raftDir); err != nil {
			return err
		}
	}
	return rewriteRaftStatus(raftDir, hostname, deployment)
}

// rewriteRaftStatus writes the host name into dragonboat's status file. It refuses a log that belongs to another cluster.
func rewriteRaftStatus(raftDir, hostname string, deployment uint64) error {
	content, err := os.ReadFile(filepath.Join(raftDir, raftStatusFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var status raftpb.RaftDataStatus
	if len(content) < raftStatusHash || !bytes.Equal(content[:raftStatusHash], raftStatusSum(content[raftStatusHash:])) {
		return fault.Unusable(filepath.Dir(raftDir), "", "%s is corrupt", filepath.Join(raftDir, raftStatusFile))
	}
	if err := status.Unmarshal(content[raftStatusHash:]); err != nil {
		return fmt.Errorf("%w: %s: %w", fault.ErrDataDir, filepath.Join(raftDir, raftStatusFile), err)
	}
	if status.DeploymentId != deployment {
		return fault.Unusable(filepath.Dir(raftDir), "", "%s belongs to a different cluster than the one named in identity.json", raftDir)
	}
	if status.Hostname == hostname {
		return nil
	}
	status.Hostname = hostname
	encoded, err := status.Marshal()
	if err != nil {
		return err
	}
	return durable.Write(raftDir, raftStatusFile, append(raftStatusSum(encoded), encoded...))
}

const raftStatusHash = 8

func raftStatusSum(encoded []byte) []byte {
	sum := md5.Sum(encoded)
	return append([]byte(nil), sum[raftStatusHash:]...)
}
