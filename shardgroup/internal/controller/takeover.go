package controller

import (
	"context"
	"slices"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// A new cluster may share a bucket with the running metastore that it will replace. The dead letters and placement rules in that
// bucket belong to the old metastore until clients add blocks to the new cluster:
//
//	a client's add ─► serving ─► report ─► controller ─► directory: taken over ─► map ─► all nodes
//
// The add does not wait for the takeover. If a process exits before it can report the add, the next add triggers a new report.

// takeOver records in the directory that the cluster serves clients, as soon as any node reports so. It returns whether the directory
// changed.
func (c *Controller) takeOver(ctx context.Context, p placement.Picture) bool {
	if p.Map.GetCluster().TakenOver() || !servesClients(p) {
		return false
	}
	attempt, cancel := context.WithTimeout(ctx, c.stretch(stepTimeout))
	defer cancel()
	_, _, err := Change(attempt, c.group, raft.NewRequestID(), &raftlogv1.DirectoryChange{
		Actor: "controller", Reason: "clients add blocks", Change: &raftlogv1.DirectoryChange_TakeOver{TakeOver: &raftlogv1.TakeOver{}},
	})
	return c.count("take over", "", "take over the bucket's dead letters and placement rules, because clients now add blocks to this cluster", err)
}

func servesClients(p placement.Picture) bool {
	for _, view := range p.Nodes {
		if view.Report.GetServesClients() {
			return true
		}
	}
	return false
}

// holdsBlocks reports whether the cluster may have blocks, according to the groups' leaders. A group without a leader's report is
// assumed to have blocks.
func holdsBlocks(p placement.Picture) bool {
	empty := map[uint64]bool{clusterv1.DirectoryGroup: true}
	for _, view := range p.Nodes {
		for _, replica := range view.Report.GetReplicas() {
			switch {
			case replica.GetState() != nodev1.ReplicaState_REPLICA_STATE_RUNNING || replica.GetLeaderReplicaId() != replica.GetReplicaId():
			case replica.GetBlocks() > 0:
				return true
			default:
				empty[replica.GetGroupId()] = true
			}
		}
	}
	return slices.ContainsFunc(p.Map.GetGroups(), func(group *clusterv1.Group) bool { return !empty[group.GetGroupId()] })
}
