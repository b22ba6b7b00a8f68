package sweeper

import (
	"slices"

	"github.com/skerrydb/skerry/planner/retention"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
)

// proposePiece applies some of a sweep's removals. complete says that with these, all have been made.
type proposePiece func(piece []retention.Removal, complete bool) (*raftlogv1.RetentionOutcome, error)

// inPieces proposes removals in pieces of about the given cost. It returns the total so far, even after an error.
func inPieces(remove []retention.Removal, costMax int, propose proposePiece) (*raftlogv1.RetentionOutcome, error) {
	total := &raftlogv1.RetentionOutcome{}
	for {
		n := 0
		for cost := 0; n < len(remove) && cost < costMax; n++ {
			cost += removalCost(remove[n])
		}
		piece := remove[:n]
		remove = remove[n:]
		outcome, err := propose(piece, len(remove) == 0 && total.Skipped == 0)
		if err != nil {
			return total, err
		}
		total.Shards += outcome.GetShards()
		total.Blocks += outcome.GetBlocks()
		total.ObjectBytes += outcome.GetObjectBytes()
		total.Skipped += outcome.GetSkipped()
		if outcome.GetSkipped() > 0 {
			// A later partition's tombstone would cover the one that has stayed, and the outcome does not say which that is.
			before := len(remove)
			remove = slices.DeleteFunc(slices.Clone(remove), func(later retention.Removal) bool {
				return slices.ContainsFunc(piece, func(r retention.Removal) bool {
					return r.Tenant == later.Tenant && r.Shard == later.Shard
				})
			})
			total.Skipped += uint64(before - len(remove))
		}
		if len(remove) == 0 {
			return total, nil
		}
	}
}

func removalCost(r retention.Removal) int {
	if r.Before != 0 { // These blocks are removed one by one.
		return groups.ShardCost + groups.IndexingCost*int(r.Blocks)
	}
	return groups.ShardCost + int(r.Blocks)
}
