package shardgroup

import (
	"context"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// The Raft host and the cluster member call back into the node through the adapters in this file. Adapters are needed for two
// reasons: the host and the member are created before most of the components that they call, and the callbacks must not become
// exported methods of Node.

type forHost struct{ node *Node }

func (h forHost) FirstMap() *clusterv1.RangeMap { return h.node.cluster.FirstMap() }

func (h forHost) Restoring() bool { return h.node.cluster.Restoring() }

func (h forHost) Incomplete(ctx context.Context) map[uint64]bool {
	return h.node.member.Incomplete(ctx)
}

func (h forHost) EnterFormat(format uint32) error { return h.node.cluster.EnterFormat(format) }

func (h forHost) Journaling() bool { return h.node.cluster.Entered(clusterv1.FeatureJournal.Format()) }

func (h forHost) Starts(g *raft.Replica) func(context.Context, uint64) {
	if g.GroupID == clusterv1.DirectoryGroup {
		return h.node.leadDirectory
	}
	h.node.features.Compactor.ReplicaStarts(g)
	return func(ctx context.Context, epoch uint64) { h.node.features.leadData(ctx, g, epoch) }
}

func (h forHost) Ended(groupID uint64) {
	h.node.features.Compactor.ReplicaEnded(groupID)
	h.node.metrics.dropGroup(groupID)
}

func (h forHost) Applied(groupID uint64) {
	h.node.features.Reads.Wrote()
	if groupID == clusterv1.DirectoryGroup {
		h.node.member.Applied()
	}
}

func (h forHost) Led(groupID, replicaID uint64) {
	if replicaID != 0 && (groupID == clusterv1.DirectoryGroup || h.ownsReplica(groupID, replicaID)) {
		h.node.member.Led()
	}
}

// ownsReplica reports whether the map places a replica on this node.
func (h forHost) ownsReplica(groupID, replicaID uint64) bool {
	m := h.node.cluster.Map()
	return m != nil && m.Group(groupID).ReplicaOn(h.node.cluster.ID()).GetReplicaId() == replicaID
}

func (h forHost) Changed() { h.node.member.Changed() }

func (h forHost) Quarantine(block *metastorev1.BlockMeta, reason error) {
	h.node.features.DeadLetters.Quarantine(h.node.life, block, reason)
}

func (h forHost) Fail(err error) { h.node.fail(err) }

type forMember struct{ node *Node }

func (m forMember) Report(ctx context.Context) *nodev1.NodeReport { return m.node.report(ctx) }

func (m forMember) Reported(taken bool) { m.node.metrics.reported(taken) }

func (m forMember) ClockCompared() { m.node.clock.tell() }

func (m forMember) Remembered(leaders *nodev1.OwnerMemory) { m.node.bucket.LearnFromLeader(leaders) }

func (m forMember) Fail(err error) { m.node.fail(err) }
