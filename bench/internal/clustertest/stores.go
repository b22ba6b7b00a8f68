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
)

// CheckStores checks that the replicas of each group hold the same data at the same log index. It then stops all nodes and checks the
// integrity of their stores, and the results of all earlier comparisons. The cluster should have converged first.
func (c *Cluster) CheckStores(ctx context.Context) error {
	running := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return !n.Process.Running() })
	if len(running) == 0 {
		return errors.New("no node is running")
	}
	_, err := runSkerry(ctx, running[0].Process.Path, "check", "replicas", "-addr", running[0].API(), "-wait-timeout", "2m")
	return errors.Join(err, c.checkStores(ctx, running), c.checkComparisons())
}

// Run runs a skerry command and returns its standard output. An error includes the last part of the command's output.
func (c *Cluster) Run(ctx context.Context, args ...string) (string, error) {
	return runSkerry(ctx, c.options.Binary, args...)
}

func runSkerry(ctx context.Context, binary string, args ...string) (string, error) {
	output, err := exec.CommandContext(ctx, binary, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("skerry %s: %w: %s\n%s", strings.Join(args, " "), err, tail(output), tail(exit.Stderr))
	}
	return string(output), err
}

// checkStores checks the stores of all nodes. It compares only the stores of the nodes that were running, because a removed node keeps
// stale data.
func (c *Cluster) checkStores(ctx context.Context, running []*Node) error {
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
		faults = append(faults, sameStates(group, byNode))
	}
	return errors.Join(faults...)
}

// stateHash is a row in the output of skerry inspect hash.
type stateHash struct {
	Group   uint64 `json:"group"`
	Applied uint64 `json:"applied"`
	State   string `json:"state"`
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

// sameStates checks that replicas with the same applied index have the same state hash.
func sameStates(group uint64, byNode map[string]stateHash) error {
	byState := map[uint64]string{}
	for _, h := range byNode {
		if before, known := byState[h.Applied]; known && before != h.State {
			return fmt.Errorf("group %d: replicas differ at applied index %d: %v", group, h.Applied, byNode)
		}
		byState[h.Applied] = h.State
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
