package nemesis

import (
	"context"
	"errors"
	"fmt"
)

// blockLog restarts a node with a log that nobody reads. The node must become ready, and must stop cleanly on SIGTERM.
func blockLog(ctx context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(1)[0]
	remove, err := hit.BlockLog()
	if err != nil {
		return hit.Name, nil, err
	}
	if err := n.awaitReady(ctx, hit); err != nil {
		n.fault("%s did not become ready with a blocked log: %v", hit.Name, err)
	}
	return hit.Name, func() error { return errors.Join(n.stop(hit), remove(), start(hit)) }, nil
}

// starve leaves a node a few percent of a CPU, in short bursts.
func starve(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit, pause := n.some(1)[0], n.between(200*ms, 1200*ms)
	feed := hit.Starve(pause)
	return fmt.Sprintf("%s, pauses of %v", hit.Name, pause), func() error {
		feed()
		return nil
	}, nil
}
