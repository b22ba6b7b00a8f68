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

// leading returns what a replica that takes itself for the leader has reported of each group, of the highest term.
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

// clearLeftovers removes what groups have of moves that are over: a RECEIVE may arrive after its move was cancelled.
// Nobody compacts the points of such a move there, and retention cannot be undone.
func (c *Controller) clearLeftovers(ctx context.Context, picture placement.Picture, operations []*clusterv1.Operation) {
	for group, report := range leading(picture) {
		for _, move := range report.GetMoves() {
			// A report from before the end of a move still has it.
			if slices.ContainsFunc(operations, func(op *clusterv1.Operation) bool {
				return op.GetOperationId() == move.GetOperationId() && (!op.Ended() || int64(picture.Now)-op.GetEndedAt() < int64(c.placement().AliveWithin))
			}) {
				continue
			}
			c.launch(ctx, lasting, work{operation: move.GetOperationId()}, leaderOf(picture, group), func(ctx context.Context) bool {
				m := &mover{look: c.picture, aliveWithin: c.placement().AliveWithin, node: c.node}
				_, err := m.makeWay(ctx, group, &raftlogv1.MoveOutcome{Obstacle: move.GetOperationId(), Move: move})
				c.count("operation", fmt.Sprint(move.GetOperationId()), fmt.Sprintf("clear group %d of operation %d", group, move.GetOperationId()), err)
				return false // the next report tells whether more is to be done
			})
		}
	}
}
