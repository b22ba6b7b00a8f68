package nemesis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// flipping returns a fault that stops a node, flips one bit in a file with the given suffix, and restarts the node. The node may then
// keep serving, stop a replica, or exit with an error message. The workload checks that no response is wrong.
func flipping(suffix string) func(context.Context, *Nemesis) (string, func() error, error) {
	return func(ctx context.Context, n *Nemesis) (string, func() error, error) {
		if err := n.awaitExpendable(ctx); err != nil {
			return "", nil, err
		}
		// All nodes are UP, so the cluster can afford to lose any one node's disk. Pick a node that has a file with the suffix. For
		// snapshot files there may be no such node. A node has a snapshot file only if it has received a snapshot.
		nodes := n.some(len(n.ids))
		at := slices.IndexFunc(nodes, func(node *clustertest.Node) bool {
			return n.id(ctx, node) != "" && len(filesOf(node.DataDir(), suffix)) > 0
		})
		if at < 0 {
			return "", nil, nothing("no node has a file that ends with %s", suffix)
		}
		node, id := nodes[at], n.ids[nodes[at]]
		if err := n.stop(node); err != nil {
			return node.Name, nil, err
		}
		flipped := time.Now()
		where, err := n.flipBit(node.DataDir(), suffix)
		if started := node.Start(); started != nil {
			return node.Name, nil, started
		}
		undo := func() error { return n.repairDamage(context.WithoutCancel(ctx), node, id, flipped) }
		return fmt.Sprintf("%s (%s) %s", node.Name, id, where), undo, err
	}
}

// awaitExpendable waits for up to readyTimeout until the cluster can afford to lose a disk. Right after another fault it rarely can.
func (n *Nemesis) awaitExpendable(ctx context.Context) error {
	for deadline := time.Now().Add(readyTimeout); ; retry.Pause(ctx, second) {
		if _, _, err := n.expendable(ctx); err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		if err := n.tend(ctx); err != nil {
			return err
		}
	}
}

// stop stops a node gracefully, and records a failure if the node does not exit cleanly.
func (n *Nemesis) stop(node *clustertest.Node) error {
	if err := node.Stop(); err != nil {
		n.fault("%v\n%s", err, node.Process.Tail(20))
	}
	return node.Process.Kill()
}

// filesOf lists the files below a folder whose names end with a suffix.
func filesOf(dir, suffix string) (paths []string) {
	// Ignore errors, because a running node may delete files during the walk.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && strings.HasSuffix(path, suffix) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// flipBit flips a bit in a random file under dir, and returns the location. It avoids trailing zeros, which are unused space.
func (n *Nemesis) flipBit(dir, suffix string) (string, error) {
	paths := filesOf(dir, suffix)
	for _, i := range n.random.Perm(len(paths)) {
		content, err := os.ReadFile(paths[i])
		if err != nil {
			return "", err
		}
		used := len(bytes.TrimRight(content, "\x00"))
		if used == 0 {
			continue
		}
		at, bit := n.random.IntN(used), n.random.IntN(8)
		file, err := os.OpenFile(paths[i], os.O_WRONLY, 0)
		if err != nil {
			return "", err
		}
		_, err = file.WriteAt([]byte{content[at] ^ 1<<bit}, int64(at))
		where := fmt.Sprintf("%s, byte %d of %d, bit %d", strings.TrimPrefix(paths[i], dir), at, used, bit)
		return where, errors.Join(err, file.Sync(), file.Close())
	}
	return "", nothing("the node has no file that ends with %s", suffix)
}

// repairDamage does what the manual tells an operator to do: it replaces the node if the node has exited, has a failed replica, or
// fails skerry inspect check. Otherwise it keeps the node, because the flipped bit was unused or the cluster has repaired the damage.
func (n *Nemesis) repairDamage(ctx context.Context, node *clustertest.Node, id string, flipped time.Time) error {
	why := n.failedReplica(ctx, node)
	stopped := node.Stop()
	if err := node.Process.Kill(); err != nil {
		return err
	}
	n.cluster.Excuse(clustertest.Damage{NodeID: id, From: flipped, Until: time.Now()})
	if ended := node.Process.End(); ended != nil {
		log := node.Process.Tail(causeLines)
		if !strings.Contains(log, "skerry replace") && !strings.Contains(log, "start the node again") {
			n.fault("%s exited after a flipped bit, and its log does not say how to repair the node: %v\n%s", node.Name, errors.Join(ended, stopped), log)
		}
		why = "the node has exited"
	}
	if why == "" {
		if _, err := n.cluster.Run(ctx, "inspect", "check", "-data-dir", node.DataDir()); err != nil {
			why = err.Error()
		}
	}
	if why == "" {
		n.count("flipped bit, node kept")
		return node.Start()
	}
	n.count("flipped bit, node replaced")
	n.write(event{Fault: "replaced", On: node.Name, Result: why})
	n.pendingStates[id], n.ids[node] = clusterv1.NodeState_NODE_STATE_LOST, ""
	return errors.Join(node.Wipe(), node.Start(), n.sendPendingStates(ctx))
}

// failedReplica returns the error message of a failed replica on the node, or "" if the node reports none.
func (n *Nemesis) failedReplica(ctx context.Context, node *clustertest.Node) string {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout)
	defer cancel()
	client, err := n.cluster.NodeClient(node)
	if err != nil {
		return ""
	}
	status, _ := client.GroupStatus(ctx, &nodev1.GroupStatusRequest{}) // ignore errors: the caller also checks the node's files
	for _, replica := range status.GetReplicas() {
		if replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED {
			return replica.GetError()
		}
	}
	return ""
}
