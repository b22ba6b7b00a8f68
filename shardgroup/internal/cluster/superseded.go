package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// supersededFile holds the id of the cluster that has replaced this node's cluster. The file keeps the node from starting even while
// the new cluster is unreachable.
const supersededFile = "superseded-by"

// MarkSuperseded records that another cluster has replaced the node's cluster, and returns the error with which the node must
// exit.
func (c *Cluster) MarkSuperseded(successor string) error {
	c.raising.Lock() // several calls may discover the successor at the same time
	defer c.raising.Unlock()
	return errors.Join(c.superseded(successor), durable.Write(c.options.DataDir, supersededFile, []byte(successor+"\n")))
}

// CheckSuperseded returns an error if the node has ever learned that another cluster replaced its own.
func (c *Cluster) CheckSuperseded() error {
	content, err := os.ReadFile(filepath.Join(c.options.DataDir, supersededFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return c.superseded(strings.TrimSpace(string(content)))
}

func (c *Cluster) superseded(successor string) error {
	return fmt.Errorf("%w: cluster %.64q has replaced cluster %s, by a recovery or a restore with -take-over; "+
		"to join the new cluster, start this node with an empty data directory; if the takeover was a mistake, stop the new cluster and delete %s",
		fault.ErrSuperseded, successor, c.ClusterID(), filepath.Join(c.options.DataDir, supersededFile))
}
