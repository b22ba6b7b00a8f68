package nemesis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Recovering is the name of the fault that kills a majority of the directory's voters and then recovers the cluster. It needs a bucket.
const Recovering = "recover"

// recoverTimeout is the time limit for a recovery, including the time for the index to catch up with the bucket.
const recoverTimeout = 5 * time.Minute

func needsBucket(n *Nemesis) error {
	if n.options.Bucket == "" {
		return errors.New("the cluster has no bucket")
	}
	return nil
}

// loseMajority kills a majority of the directory's voters, and recovers a new cluster from the other nodes and the bucket. The killed
// nodes then restart with their old disks, while clients still call them. They must notice that their cluster has been superseded, and
// exit. After that they rejoin with empty disks.
func loseMajority(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	lost, left := n.majority(ctx, state.GetMap())
	if len(left) == 0 || len(n.pendingStates) > 0 {
		return "", nil, nothing("no replica of the directory would be left, or some node state changes are still pending")
	}
	if err := requireJoined(lost); err != nil {
		return "", nil, err
	}
	on := fmt.Sprintf("%s lost, %s left", names(lost), names(left))
	// Finish a recovery that has started, even if the run ends.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoverTimeout)
	defer cancel()
	end := n.options.BeginRecovery()
	err = errors.Join(each(lost, kill), n.recoverFrom(ctx, left, state.GetMap().GetCluster().GetClusterId()))
	end()
	if err != nil {
		return on, nil, err
	}
	for node := range n.ids {
		n.ids[node] = ""
	}
	if err := each(lost, start); err != nil {
		return on, nil, err
	}
	for _, node := range lost {
		n.awaitSuperseded(node.Process)
	}
	// The old router can learn of the new cluster only through an address in its -join list.
	seeds := strings.Join(n.cluster.Router.Args, " ")
	if slices.ContainsFunc(left, func(node *clustertest.Node) bool { return strings.Contains(seeds, node.Advertised()) }) {
		n.awaitSuperseded(n.cluster.Router)
	}
	rejoin := func(node *clustertest.Node) error { return errors.Join(kill(node), node.Wipe(), node.Start()) }
	return on, nil, errors.Join(n.cluster.Router.Kill(), n.cluster.StartRouter(), each(lost, rejoin))
}

// requireJoined postpones the fault while a node has no cluster yet. Such a node cannot be superseded: it would join the new cluster.
func requireJoined(nodes []*clustertest.Node) error {
	for _, node := range nodes {
		cluster, err := storedCluster(node)
		if err != nil {
			return err
		}
		if cluster == "" {
			return nothing("%s has not joined yet", node.Name)
		}
	}
	return nil
}

// storedCluster returns the cluster that a node's data directory belongs to, or "".
func storedCluster(node *clustertest.Node) (string, error) {
	content, err := os.ReadFile(filepath.Join(node.DataDir(), "identity.json"))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var identity struct {
		Cluster string `json:"cluster_id"`
	}
	err = json.Unmarshal(content, &identity)
	return identity.Cluster, err
}

// majority splits the members into lost and surviving nodes. The survivors are the largest possible minority of the directory's
// voters.
func (n *Nemesis) majority(ctx context.Context, m *clusterv1.RangeMap) (lost, left []*clustertest.Node) {
	directory := m.GetGroups()[0]
	for _, node := range n.some(len(n.ids)) {
		votes := directory.ReplicaOn(n.id(ctx, node)).GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_VOTER
		if votes && 2*(len(left)+1) < len(directory.Voters()) {
			left = append(left, node)
		} else {
			lost = append(lost, node)
		}
	}
	return lost, left
}

// recoverFrom runs skerry recover as the manual describes, and then deletes the old data directories.
func (n *Nemesis) recoverFrom(ctx context.Context, left []*clustertest.Node, clusterID string) error {
	saved, err := os.MkdirTemp("", "skerry-recovered-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(saved)
	output, err := n.cluster.Run(ctx, "recover", "-from", left[0].API(), "-to", saved, "-confirm", clusterID, "-reason", "nemesis",
		"-take-over", "-storage.filesystem.dir", n.options.Bucket)
	n.write(event{Fault: Recovering, Result: output})
	if err != nil {
		return err
	}
	return each(left, func(node *clustertest.Node) error {
		old, err := filepath.Glob(filepath.Join(node.DataDir(), "removed-*"))
		for _, path := range old {
			err = errors.Join(err, os.RemoveAll(path))
		}
		return err
	})
}

// awaitSuperseded checks that a process of the old cluster exits, and logs that it was superseded.
func (n *Nemesis) awaitSuperseded(p *clustertest.Process) {
	select {
	case <-p.Exited():
		if log := p.Tail(5); p.End() == nil || !strings.Contains(log, "superseded") {
			n.fault("%s of the old cluster exited with %v, but did not log that it was superseded:\n%s", p.Name, p.End(), log)
		}
	case <-time.After(readyTimeout):
		n.fault("%s of the old cluster still runs %v after the recovery:\n%s", p.Name, readyTimeout, p.Tail(20))
	}
}
