package relay

import (
	"context"
	"slices"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// A queue can only be indexed as a whole, so that happens while it is still one piece of work.
	longQueue = groups.PieceCost / groups.IndexingCost
	// A queue's length is read at one in checkEach of its transfers.
	checkEach = 16
	// indexingMax limits the delay of the transfers' response. The remaining queues wait for their next check.
	indexingMax = 500 * time.Millisecond
)

// indexLongQueues indexes the queues of unindexed blocks that the given transfers have made long. Queries then no
// longer scan them, and no later command has to index thousands of blocks at once.
func (r *Relays) indexLongQueues(ctx context.Context, group *raft.Replica, transfers []*raftlogv1.OutgoingTransfer) error {
	var long []*raftlogv1.TenantShard
	err := group.Inspect(func(v statemachine.View) error {
		for _, transfer := range transfers {
			if transfer.GetNumber()%checkEach != 0 {
				continue
			}
			blocks, err := v.UnindexedCount(transfer.GetTenant(), transfer.GetStream())
			if err != nil {
				return err
			}
			if blocks >= longQueue {
				long = append(long, &raftlogv1.TenantShard{Tenant: transfer.GetTenant(), Shard: transfer.GetStream()})
			}
		}
		return nil
	})
	if err != nil || len(long) == 0 {
		return err
	}
	began := time.Now()
	for pairs := range slices.Chunk(long, min(group.PieceScale(), statemachine.IndexPairsMax)) {
		command := groups.Command{Kind: raftlogv1.Kind_KIND_INDEX_BLOCKS, Payload: &raftlogv1.IndexBlocks{Pairs: pairs}}
		if _, err := r.options.Groups.Propose(ctx, group, command); err != nil || time.Since(began) > indexingMax {
			return err
		}
	}
	return nil
}
