package nemesis

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

// littleBytes is the memory limit under which a node must keep running. It includes the page cache.
const littleBytes = 200 << 20

func needsMemory(*Nemesis) error {
	memory, err := clustertest.NewMemory(littleBytes)
	if err != nil {
		return err
	}
	return memory.Close()
}

// limitMemory restarts a node under a low memory limit. The node must not be OOM-killed.
func limitMemory(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	memory, err := clustertest.NewMemory(littleBytes)
	if err != nil {
		return hit.Name, nil, err
	}
	undo := func() error {
		// No other fault kills the node in the meantime, so a SIGKILL came from the OOM killer.
		if end := hit.Process.End(); end != nil && strings.Contains(end.Error(), "signal: killed") {
			n.fault("%s was OOM-killed under a limit of %d MiB\n%s", hit.Name, littleBytes>>20, hit.Process.Tail(40))
		}
		err := hit.Process.Kill()
		hit.Process.Memory = nil
		return errors.Join(err, memory.Close(), start(hit))
	}
	if err := hit.Process.Kill(); err != nil {
		return hit.Name, nil, errors.Join(err, memory.Close())
	}
	hit.Process.Memory = memory
	if err := hit.Start(); err != nil {
		return hit.Name, nil, errors.Join(err, undo())
	}
	return fmt.Sprintf("%s, %d MiB", hit.Name, littleBytes>>20), undo, nil
}
