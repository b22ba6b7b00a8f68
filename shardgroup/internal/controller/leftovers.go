package controller

import (
	"context"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// leading returns, for each group, the report of the replica that claims leadership in the highest term.
func leading(p placement.Picture) map[uint64]*nodev1.GroupReplica {
	found := map[uint64]*nodev1.GroupReplica{}
	for _, view := range p.Nodes {
		for _, r := range view.Report.GetReplicas() {
			if r.GetReplicaId() != 0 && r.GetLeaderReplicaId() == r.GetReplicaId() && r.GetTerm() >= found[r.GetGroupId()].GetTerm() {
				found[r.GetGroupId()] = r
			}
		}
	}
	return found
}

// clearLeftovers removes the state that ended moves have left in groups, for example when a RECEIVE step arrives after its move was
// cancelled. Such state would keep the group from compacting blocks in the move's range, and from undoing retention.
func (c *Controller) clearLeftovers(ctx context.Context, picture placement.Picture, operations []*clusterv1.Operation) {
	for group, report := range leading(picture) {
		for _, move := range report.GetMoves() {
			// Skip moves that are running or have just ended, because the group's report may be from before the move ended.
			if slices.ContainsFunc(operations, func(op *clusterv1.Operation) bool {
				return op.GetOperationId() == move.GetOperationId() && (!op.Ended() || int64(picture.Now)-op.GetEndedAt() < int64(c.placement().AliveWithin))
			}) {
				continue
			}
			c.launch(ctx, lasting, work{operation: move.GetOperationId()}, leaderOf(picture, group), func(ctx context.Context) bool {
				m := &mover{look: c.picture, aliveWithin: c.placement().AliveWithin, node: c.node}
				_, err := m.makeWay(ctx, group, &raftlogv1.MoveOutcome{Obstacle: move.GetOperationId(), Move: move})
				c.count("operation", fmt.Sprint(move.GetOperationId()),
					fmt.Sprintf("clean up in group %d after operation %d", group, move.GetOperationId()), err)
				return false // the group's next report shows whether more work is left
			})
		}
	}
}
