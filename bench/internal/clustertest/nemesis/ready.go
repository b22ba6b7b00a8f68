package nemesis

import (
	"context"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

// readyTimeout is how long a restarted node may take to become ready while all other nodes are healthy.
const readyTimeout = 30 * second

// awaitReady returns an error if a member does not become ready in time.
func (n *Nemesis) awaitReady(ctx context.Context, node *clustertest.Node) error {
	ready, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := node.Process.AwaitReady(ready); err != nil && ctx.Err() == nil && !n.left(ctx, node) {
		return err
	}
	return nil
}
