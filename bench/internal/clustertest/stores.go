package clustertest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"
)

// CheckStores stops all nodes and looks into their stores: each must be sound, and
// replicas of a group must hold the same. They should be idle, and have converged.
//
// The controller may begin to move a replica at any time, and nodes may stop on both sides of
// that entry. Then they run and converge again, twice at most: replicas that have diverged stay so.
func (c *Cluster) CheckStores(ctx context.Context) error {
	running := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return !n.Process.Running() })
	for again := 2; ; again-- {
		apart, faults := c.checkStores(ctx, running)
		if apart == nil || faults != nil || again == 0 {
			return errors.Join(faults, apart)
		}
		for _, n := range running {
			if err := n.Start(); err != nil {
				return errors.Join(apart, err)
			}
		}
		if err := c.AwaitConverged(ctx, time.Minute); err != nil {
			return errors.Join(apart, err)
		}
	}
}

// checkStores compares the replicas of nodes that ran: one that was removed keeps what it had then. It tells
// differences between replicas that have not applied the same apart from other faults.
func (c *Cluster) checkStores(ctx context.Context, running []*Node) (apart, others error) {
	var stopping sync.WaitGroup
	faults := make([]error, len(c.Nodes))
	for i, n := range c.Nodes {
		stopping.Go(func() { faults[i] = n.Stop() })
	}
	stopping.Wait()
	held := map[uint64]map[string]stateHash{}
	for _, n := range c.Nodes {
		if n.Process.Lives() == 0 || !exists(n.DataDir()) {
			continue
		}
		output, err := exec.CommandContext(ctx, n.Process.Path, "inspect", "check", "-data-dir", n.DataDir()).CombinedOutput()
		if err != nil {
			faults = append(faults, fmt.Errorf("store of %s: %w: %s", n.Name, err, tail(output)))
		}
		hashes, err := c.hashes(ctx, n)
		if err != nil {
			faults = append(faults, err)
		}
		if !slices.Contains(running, n) {
			continue
		}
		for _, h := range hashes {
			if held[h.Group] == nil {
				held[h.Group] = map[string]stateHash{}
			}
			held[h.Group][n.Name] = h
		}
	}
	for group, byNode := range held {
		faults, apart = append(faults, sameStates(group, byNode)), errors.Join(apart, sameData(group, byNode))
	}
	return apart, errors.Join(faults...)
}

// stateHash is a row of: skerry inspect hash.
type stateHash struct {
	Group   uint64 `json:"group"`
	Applied uint64 `json:"applied"`
	// Of everything, and of what is not about the log itself.
	State string `json:"state"`
	Data  string `json:"data"`
}

func (c *Cluster) hashes(ctx context.Context, n *Node) ([]stateHash, error) {
	command := exec.CommandContext(ctx, n.Process.Path, "inspect", "hash", "-data-dir", n.DataDir(), "-o", "json")
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("hashes of %s: %w: %s", n.Name, err, tail(output))
	}
	var hashes []stateHash
	if err := json.Unmarshal(output, &hashes); err != nil {
		return nil, fmt.Errorf("hashes of %s: %w: %s", n.Name, err, tail(output))
	}
	return hashes, nil
}

// sameStates demands that replicas which have applied the same are the same.
func sameStates(group uint64, byNode map[string]stateHash) error {
	byState := map[uint64]string{}
	for _, h := range byNode {
		if before, known := byState[h.Applied]; known && before != h.State {
			return fmt.Errorf("group %d: replicas have applied %d and differ: %v", group, h.Applied, byNode)
		}
		byState[h.Applied] = h.State
	}
	return nil
}

// sameData demands that replicas differ only in what changes of leaders do.
func sameData(group uint64, byNode map[string]stateHash) error {
	data := map[string]bool{}
	for _, h := range byNode {
		data[h.Data] = true
	}
	if len(data) > 1 {
		return fmt.Errorf("group %d: replicas hold different data: %v", group, byNode)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

const tailBytes = 2000

func tail(output []byte) string {
	return strings.TrimSpace(string(output[max(0, len(output)-tailBytes):]))
}
