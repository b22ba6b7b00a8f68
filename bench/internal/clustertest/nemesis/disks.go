package nemesis

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

// A node rejects new blocks below LowBytes of free disk space, and stops its replicas below FullBytes.
const (
	LowBytes  = 96 << 20
	FullBytes = 48 << 20
)

func needsDisks(n *Nemesis) error {
	if n.cluster.Nodes[0].Disk == nil {
		return errors.New("nodes have no file systems of their own, which need root and loop devices")
	}
	return nil
}

// emptied returns an undo function that frees the disk space, and restarts the node if it has exited.
func emptied(node *clustertest.Node) func() error {
	return func() error { return errors.Join(node.Disk.Empty(), start(node)) }
}

// fillDisk leaves so little free space that the node must react, but enough that writes still succeed.
func fillDisk(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	return hit.Name, emptied(hit), hit.Disk.Fill(FullBytes/2 + n.random.Int64N(LowBytes-FullBytes/2))
}

// fillDiskUp fills the disk completely, so that writes fail before the node can react.
func fillDiskUp(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	return hit.Name, emptied(hit), hit.Disk.Fill(0)
}

// freezeDisk makes all writes hang. If that lasts long enough, the node exits by itself.
func freezeDisk(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	undo := func() error {
		if err := hit.Disk.Thaw(); err != nil {
			return err
		}
		return n.settleExit(hit)
	}
	return hit.Name, undo, hit.Disk.Freeze()
}

// slowDisk delays every sync. The node keeps running, and should give up its leaderships.
func slowDisk(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	by := n.between(100*ms, 900*ms)
	undo := func() error {
		if err := hit.Disk.Quicken(); err != nil {
			return err
		}
		return n.settleExit(hit) // on a busy machine a sync may have taken so long that the node exits
	}
	return fmt.Sprintf("%s by %v", hit.Name, by), undo, hit.Disk.Slow(by)
}

// losePower kills a node and discards its unsynced writes.
func losePower(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	return hit.Name, hit.Start, hit.Blackout()
}

// loseAllPower kills all nodes at once and discards their unsynced writes, so that no node can make up for another's missing sync.
func loseAllPower(_ context.Context, n *Nemesis) (string, func() error, error) {
	all := n.members()
	errs := make([]error, len(all))
	var losing sync.WaitGroup
	for i, node := range all {
		losing.Go(func() { errs[i] = node.Blackout() })
	}
	losing.Wait()
	return names(all), func() error { return each(all, start) }, errors.Join(errs...)
}

// failDisk makes all writes fail. The node must exit, or at least acknowledge no more writes.
func failDisk(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	return hit.Name, func() error { return errors.Join(hit.Replug(), hit.Start()) }, hit.Disk.Fail()
}
