package raft

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// campaignRetry is the pause between attempts to elect the only replica of a group.
	campaignRetry = 10 * time.Millisecond
	// campaignTimeout limits these attempts. After it, the group waits for the normal election timeout.
	campaignTimeout = 5 * time.Second
)

// campaign makes the only replica of a group its leader at once, without waiting for the election timeout. It delivers a TimeoutNow
// message, as a leader does for a handover.
//
// To Raft, that message is the same as the clock moving forward (section 3.10 of Ongaro's thesis), so it is safe even if the group has
// other members. But it would depose their leader each time, even if they had already removed this replica. So both the group's record
// in the map, which may be stale, and the applied membership must show a single voter.
//
// Dragonboat ignores the message until all committed entries are applied, so campaign repeats it until the group has a leader.
func (h *Host) campaign(ctx context.Context, g *Replica, record *clusterv1.Group) {
	if h.mailbox == nil || !aloneIn(record, g.ID) {
		return
	}
	deliver := h.mailbox.deliver.Load()
	if deliver == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, campaignTimeout)
	defer cancel()
	for ; ctx.Err() == nil && !g.leader.known(); loops.Pause(ctx, campaignRetry) {
		if info := g.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info == nil || !appliedAlone(info.ShardInfoList, g.GroupID, g.ID) {
			continue
		}
		(*deliver)(raftpb.MessageBatch{
			DeploymentId: DeploymentID(h.clusterID), BinVer: raftio.TransportBinVersion,
			Requests: []raftpb.Message{{Type: raftpb.TimeoutNow, ShardID: g.GroupID, From: g.ID, To: g.ID}},
		})
	}
}

// appliedAlone reports whether a replica is its group's only voter, according to the membership that it has applied.
func appliedAlone(shards []dragonboat.ShardInfo, groupID, replicaID uint64) bool {
	return slices.ContainsFunc(shards, func(shard dragonboat.ShardInfo) bool {
		_, votes := shard.Replicas[replicaID]
		return shard.ShardID == groupID && !shard.Pending && votes && len(shard.Replicas) == 1
	})
}

// aloneIn reports whether a replica is its group's only one.
func aloneIn(record *clusterv1.Group, replicaID uint64) bool {
	replicas := record.GetReplicas()
	return len(replicas) == 1 && replicas[0].GetReplicaId() == replicaID
}
