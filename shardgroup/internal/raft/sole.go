package raft

import (
	"context"
	"sync/atomic"

	"github.com/lni/dragonboat/v4"
)

// sole saves the queries of a single server their ReadIndex rounds. If a group has never had another replica, every
// acknowledgement came from this one, after it had applied the write. So its state is always fresh enough.
type sole struct {
	// possible is false if the group had other replicas at the start, and from the first attempt to change its members on
	// (invariant only-a-sole-replica-skips-rounds).
	possible atomic.Bool
	// ready is a completed round, which dragonboat demands for each read.
	ready atomic.Pointer[dragonboat.RequestState]
}

// checkSole must be called after an entry of this leader is applied. The writes and the changes of members from before
// the restart are then applied too. If it fails, queries keep their rounds.
func (g *Replica) checkSole(ctx context.Context) {
	if !g.sole.possible.Load() {
		return
	}
	members, err := g.Membership(ctx)
	if err != nil || len(members.Voters)+len(members.Learners)+len(members.Removed) != 1 {
		return
	}
	if ready, err := g.readIndex(1); err == nil {
		g.sole.ready.Store(ready)
	}
}

// AwaitAcknowledged is like Await, but need not wait for entries that are committed and not yet acknowledged.
func (g *Replica) AwaitAcknowledged(ctx context.Context) (*dragonboat.RequestState, error) {
	if ready := g.sole.ready.Load(); ready != nil && g.sole.possible.Load() && g.life.Err() == nil {
		// Traces and metrics show a round that takes no time, so that they read the same as those of a cluster.
		_, span := g.tracing.start(ctx, "raft read index")
		g.tracing.end(span, nil)
		g.metrics.round(1)
		g.metrics.waited(0)
		return ready, nil
	}
	return g.Await(ctx)
}
